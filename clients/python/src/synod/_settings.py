"""A client's options, with their defaults from the environment."""

import base64
import contextlib
import inspect
import math
import os
import re
import ssl
import warnings
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path
from urllib.parse import urlsplit

from ._data import whole_number
from ._errors import SynodError

DEFAULT_URLS = "http://127.0.0.1:7501,http://127.0.0.1:7502,http://127.0.0.1:7503"
# The name of a write is valid for at most 60 s.
TIMEOUT_MAX = 55.0


class Node:
    """The address of a node's API port or main port."""

    def __init__(self, url: str) -> None:
        if not isinstance(url, str):
            raise TypeError(f"a URL is a str, not {type(url).__name__}")
        parts = urlsplit(url.strip().rstrip("/"))
        if parts.username is not None:
            raise ValueError("a node's URL has no user or password: set SYNOD_SECRET")
        has_extras = parts.query or re.search(r"[\0- ]", parts.netloc + parts.path)
        if parts.scheme not in ("http", "https") or not parts.hostname or has_extras or parts.port == 0:
            raise ValueError(f"{url!r} is not a URL such as http://127.0.0.1:7501")
        self.has_tls = parts.scheme == "https"
        self.host = parts.hostname
        self.port = parts.port or (443 if self.has_tls else 80)
        self.authority = parts.netloc if parts.netloc.isascii() else parts.netloc.encode("idna").decode()
        self.path = parts.path
        self.url = f"{parts.scheme}://{self.authority}{self.path}"


@dataclass(frozen=True, repr=False)
class Credentials:
    headers: str
    tls: ssl.SSLContext | None
    checks_identity: bool = False
    """The certificate must be a node's, instead of listing the host."""
    cluster_name: str = ""
    """The name in the client's own certificate, which the node's must have too. It is empty without one."""


class Settings:
    def __init__(
        self,
        urls: str | Sequence[str] | None,
        secret: str | None,
        tls: ssl.SSLContext | None,
        timeout: float,
        attempt_timeout: float,
        on_retry: Callable[[SynodError], None] | None,
        calls_max: int,
        turn_timeout: float | None,
        cluster_id: str | None,
    ) -> None:
        if not (0 < timeout <= TIMEOUT_MAX and attempt_timeout > 0 and (turn_timeout is None or turn_timeout > 0)):
            raise ValueError(f"timeouts must be positive, and timeout at most {TIMEOUT_MAX:g} s")
        if on_retry and (not callable(on_retry) or inspect.iscoroutinefunction(on_retry)):
            warnings.warn("on_retry is ignored: it must be an ordinary function, which is not awaited", stacklevel=3)
            on_retry = None
        self._uses_endpoints = urls is None and not os.environ.get("SYNOD_URLS")
        if urls is None:
            urls = os.environ.get("SYNOD_URLS") or urls_of_endpoints(tls) or DEFAULT_URLS
        self.nodes = [Node(url) for url in (urls.split(",") if isinstance(urls, str) else urls)]
        if not self.nodes:
            raise ValueError("the list of URLs is empty")
        has_tls = any(node.has_tls for node in self.nodes)
        # gevent and truststore replace the class `ssl.SSLContext`, so a context need not be an instance of it.
        if tls is not None and (tls or has_tls) and not hasattr(tls, "wrap_socket"):
            if has_tls:
                raise TypeError("tls must be an ssl.SSLContext, or None for the defaults")
            warnings.warn("tls is ignored: it must be an ssl.SSLContext, and only https:// turns TLS on", stacklevel=3)
        self.timeout = timeout
        self.attempt_timeout = attempt_timeout
        self.on_retry = on_retry
        self.calls_max = whole_number("calls_max", calls_max, 1)
        self.turn_timeout = turn_timeout or math.inf
        self.cluster = pin_of(cluster_id)
        """The cluster that the client stays with. Without a pin, it is empty until the first channel is open."""

        self._secret = (os.environ.get("SYNOD_SECRET") or None) if secret is None else secret
        self._secret_file = file_of("SYNOD_SECRET_FILE") if self._secret is None else None
        self._tls = tls
        needs_tls = tls is None and has_tls
        self._tls_files = [file_of(f"SYNOD_TLS_{name}") for name in ("CA", "CERT", "KEY")] if needs_tls else []
        self._contents = self._read_files()
        self.credentials = self._load()

    def reload(self) -> None:
        """Replaces `credentials` if their files have changed. Files that are only half replaced leave the old ones."""
        contents = self._read_files()
        if contents != self._contents:
            with contextlib.suppress(OSError, ValueError):
                self.credentials = self._load()
                self._contents = contents

    def _read_files(self) -> list[bytes] | None:
        with contextlib.suppress(OSError):
            # A pipe can be read only once.
            return [file.read_bytes() for file in (self._secret_file, *self._tls_files) if file and file.is_file()]
        return None

    def _load(self) -> Credentials:
        if self._secret_file and (self._secret is None or self._secret_file.is_file()):
            self._secret = self._secret_file.read_text("utf-8-sig", "replace")
        secret = (self._secret or "").strip()
        if self._secret_file and not secret:
            raise ValueError(f"SYNOD_SECRET_FILE={self._secret_file} is empty")
        if not (secret.isascii() and secret.isprintable()):
            raise ValueError("the secret must be one line of ASCII")
        for node in self.nodes:
            if secret and not node.has_tls and node.host not in ("localhost", "127.0.0.1", "::1"):
                raise ValueError(f"{node.url} would get the secret unencrypted: use https://")
        headers = f"Authorization: Bearer {secret}\r\n" if secret else ""
        if not self._tls_files:
            return Credentials(headers, self._tls)

        context = load_tls(*self._tls_files)
        if not self._uses_endpoints:
            return Credentials(headers, context)
        context.check_hostname = False
        return Credentials(headers, context, checks_identity=True, cluster_name=cluster_name_in(self._tls_files[1]))


def pin_of(pin: str | None) -> str:
    if pin is None:
        # A command such as `synod lock` passes on the cluster that it has found, but `SYNOD_URLS` may name another.
        pin = os.environ.get("SYNOD_CLUSTER_ID", "")
        pin = "" if os.environ.get("SYNOD_CLUSTER_FOUND", "").startswith(pin + "@") else pin
    if pin and not re.fullmatch(r"[0-9a-fA-F]{16}", pin):
        raise ValueError(f"cluster_id or SYNOD_CLUSTER_ID is {pin!r}, not the 16 hex digits of `synod status`")
    return pin.lower()


def urls_of_endpoints(tls: ssl.SSLContext | None) -> list[str]:
    """A node's main port accepts channels too."""
    scheme = "https" if hasattr(tls, "wrap_socket") or os.environ.get("SYNOD_TLS_CA") else "http"
    endpoints = [it.strip() for it in os.environ.get("SYNOD_ENDPOINTS", "").split(",") if it.strip()]
    for endpoint in endpoints:
        if not re.fullmatch(r"[^/@\s]+:\d+", endpoint):
            raise ValueError(f"SYNOD_ENDPOINTS has {endpoint!r}, which is not an address such as db1:7001")
    return [f"{scheme}://{endpoint}" for endpoint in endpoints]


def file_of(variable: str) -> Path | None:
    """The path is absolute, because the program may change its directory before the file is read again."""
    name = os.environ.get(variable)
    return Path(name).absolute() if name else None


def cluster_name_in(certificate: Path | None) -> str:
    """The module `ssl` decodes only a peer's certificate, but the encoding has the URI as plain bytes."""
    if certificate is None:
        return ""
    if not certificate.is_file():  # a pipe has been read already
        raise ValueError(f"with SYNOD_ENDPOINTS, SYNOD_TLS_CERT={certificate} must be a regular file")
    first = re.search(rb"CERTIFICATE-----(.*?)-----END", certificate.read_bytes(), re.DOTALL)
    name = first and re.search(rb"synod://([^/]+)/", base64.b64decode(first[1]))
    return name[1].decode(errors="replace") if name else ""


def load_tls(ca: Path | None, certificate: Path | None, key: Path | None) -> ssl.SSLContext:
    try:
        context = ssl.create_default_context(cafile=ca)
        if certificate:
            context.load_cert_chain(certificate, key)
    except OSError as error:
        raise ValueError(f"cannot load SYNOD_TLS_CA={ca}, _CERT={certificate} and _KEY={key}: {error}") from error
    return context
