// A server in the place of a node, which accepts channels.
import { once } from 'node:events';
import { createServer } from 'node:http';
import { setTimeout as sleep } from 'node:timers/promises';
import { Cursor, FRAME, checksum, frameOf } from '../../javascript/src/frames.js';

const METHODS = [undefined, 'GET', 'PUT', 'POST', 'DELETE'];
export const CLUSTER = 'a'.repeat(16);

/** Big-endian numbers, each as its size and its value. */
function numbers(...fields) {
  const out = new Cursor(Buffer.alloc(fields.reduce((sum, [size]) => sum + size, 0)));
  for (const [size, number] of fields) out.putNumber(size, number);
  return out.buffer;
}

export const entry = (value) => Buffer.concat([numbers([8, 1], [8, 1], [8, 1], [8, 0]), Buffer.from(value)]);
export const event = (kind, revision) => numbers([1, kind], [8, revision], [8, 0], [4, 0]);

/** What a healthy node would answer. Every lock is free, and is never broken. */
export function done({ method, path }) {
  if (path.startsWith('/v1/keys/')) return method === 'GET' ? entry('blue') : numbers([8, 1]);
  if (path.startsWith('/v1/holds/') && method === 'GET') return undefined;
  return { held: true, answers: [{ answer: 'done' }], id: 'lease', hold: 'hold', lost: [], revision: 1 };
}

function callOf(frame) {
  const fields = new Cursor(frame, 20);
  const method = METHODS[fields.number(1)];
  const isNamed = fields.number(1) & 1;
  const [pathLength, subjectLength] = [fields.number(2), fields.number(2)];
  fields.skip(isNamed ? 32 : 0);
  return { method, path: fields.text(pathLength), subject: fields.text(subjectLength), body: fields.text() };
}

async function serve(frame, socket, answer) {
  if (frame[8] === FRAME.ping) socket.write(frameOf(0x03, 0, 8, (fields) => fields.putNumber(8, 0)));
  if (frame[8] !== FRAME.call) return;
  const call = callOf(frame);
  const result = await answer(call, socket);
  if (!result) return;

  const body = Buffer.isBuffer(result) ? result : Buffer.from(JSON.stringify(result));
  const fill = (fields) => fields.putNumber(2, 200).putNumber(8, 1).putBytes(body);
  const reply = frameOf(FRAME.answer, new Cursor(frame, 12).number(8), 10 + body.length, fill);
  reply[9] = Number(call.path.startsWith('/v1/watch'));
  reply.writeUInt32BE(checksum(reply), 4);
  socket.write(reply);
}

/** Returns the URL of a node that sends what `answer` returns, as bytes or JSON, and stays silent if that is nothing. */
export async function node(t, answer = done, options = {}) {
  const { secret, leads = false, channelsMax = Infinity, delayMs = 0, refusals = 0 } = options;
  let channels = 0;
  const server = createServer().on('upgrade', async ({ headers }, socket) => {
    t.after(() => socket.destroy());
    socket.on('error', () => {});
    if (++channels > channelsMax) return socket.destroy();
    if (channels <= refusals) return socket.end('HTTP/1.1 502 -\r\nContent-Length: 0\r\n\r\n');
    if (secret && headers.authorization !== `Bearer ${secret}`) {
      return socket.end('HTTP/1.1 401 -\r\n\r\n{"error": "unauthorized", "outcome": "not_done"}');
    }

    if (delayMs) await sleep(delayMs);
    socket.write('HTTP/1.1 101 -\r\nConnection: Upgrade\r\nUpgrade: synod\r\n');
    socket.write(`Synod-Cluster: ${CLUSTER}\r\nSynod-Log-Time: 1\r\nSynod-Leader: ${leads}\r\n\r\n`);
    let input = Buffer.alloc(0);
    socket.on('data', (chunk) => {
      input = Buffer.concat([input, chunk]);
      while (input.length >= 4 && input.length >= 8 + input.readUInt32BE()) {
        const size = 8 + input.readUInt32BE();
        serve(input.subarray(0, size), socket, answer);
        input = input.subarray(size);
      }
    });
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  t.after(() => server.close());
  return `http://127.0.0.1:${server.address().port}`;
}
