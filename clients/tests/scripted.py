"""A server in the place of a node. It gives prepared responses, and notes the requests."""

import contextlib
import http.server
import json
import socketserver
from collections import namedtuple

from harness import in_background, own_host

Seen = namedtuple("Seen", "path key ticket body emptied")
# The connection closes without a response.
LOST = b""


def response(fields, status=200, ticket=None, cluster=None):
    body = json.dumps(fields)
    header = f"Synod-Ticket: {ticket}\r\n" if ticket else ""
    header += f"Synod-Cluster: {cluster}\r\n" if cluster else ""
    return f"HTTP/1.1 {status} -\r\n{header}Content-Length: {len(body)}\r\n\r\n{body}".encode()


def refusal(status, code):
    return response({"error": code, "message": "refused", "outcome": "not_done"}, status)


def done(ticket=None):
    return response({"held": True, "answers": [{"answer": "done"}], "revision": 1}, ticket=ticket)


@contextlib.contextmanager
def scripted(*responses, host=None):
    """Yields the URL and the list of requests. The last response is repeated.

    A response is bytes, or None for silence, or a dict that has the bytes for each path that gets an answer,
    or a function that chooses the response for a request.
    """
    seen = []
    host = host or own_host()

    class Handler(http.server.BaseHTTPRequestHandler):
        def do_POST(self):
            body = json.loads(self.rfile.read(int(self.headers["Content-Length"] or 0)) or "null")
            header = self.headers.get
            request = Seen(self.path, header("Idempotency-Key"), header("Synod-Ticket"), body, header("Synod-Emptied"))
            data = responses[min(len(seen), len(responses) - 1)]
            if isinstance(data, dict):
                data = data.get(self.path)
            elif callable(data):
                data = data(request)
            seen.append(request)
            self.close_connection = data is not None and not data.startswith(b"HTTP/1.1")
            self.wfile.write(data or b"")

        do_GET = do_DELETE = do_POST

    # An HTTPServer would look up the name of its address.
    class Server(socketserver.ThreadingTCPServer):
        daemon_threads = True
        request_queue_size = 256

    with Server((host, 0), Handler) as server:
        in_background(server.serve_forever, 0.01)
        try:
            yield f"http://{host}:{server.server_address[1]}", seen
        finally:
            server.shutdown()
