// The bytes of a channel, which `docs/reference/channel.md` specifies.
import { crc32 } from 'node:zlib';
import { toText, withType } from './data.js';

/** @import { Entry, Update } from './data.js' */
/** @import { Request } from './transport.js' */
/** @typedef {{ client: Buffer, number: number, validUntil: number }} Name It reveals the write's answer. */

export const FRAME = { ping: 0x02, error: 0x04, call: 0x32, answer: 0x33, cancel: 0x34 };
export const EVENT = { initial: 1, change: 2, progress: 3 };
export const HEADER_BYTES = 20;
export const FRAME_BYTES_MAX = 68 << 20;
const EMPTY = Buffer.alloc(0);

const METHODS = { GET: 1, PUT: 2, POST: 3, DELETE: 4 };
const TYPES = ['deleted', 'string', 'hash', 'list', 'set', 'zset', 'stream', 'emptied'];

/** Reads or writes one field after another. Beyond the end, it throws a `RangeError`. */
export class Cursor {
  /** @param {Buffer} buffer */
  constructor(buffer, offset = 0) {
    this.buffer = buffer;
    this.offset = offset;
  }

  /** @param {number} size */
  number(size) {
    const start = this.skip(size);
    if (size < 8) return this.buffer.readUIntBE(start, size);
    return this.buffer.readUInt32BE(start) * 2 ** 32 + this.buffer.readUInt32BE(start + 4);
  }

  bytes(length = this.buffer.length - this.offset) {
    return this.buffer.subarray(this.skip(length), this.offset);
  }

  text(length = this.buffer.length - this.offset) {
    return toText(this.buffer, this.skip(length), this.offset);
  }

  /** @type {(size: number, number: number) => this} */
  putNumber(size, number) {
    if (size === 8) return this.putNumber(4, Math.floor(number / 2 ** 32)).putNumber(4, number >>> 0);
    this.buffer.writeUIntBE(number, this.skip(size), size);
    return this;
  }

  /** @param {Buffer} bytes */
  putBytes(bytes) {
    this.buffer.set(bytes, this.skip(bytes.length));
    return this;
  }

  /** Returns where the field begins. @param {number} length */
  skip(length) {
    this.offset += length;
    if (this.offset > this.buffer.length) throw new RangeError('the node has sent a frame that is too short');
    return this.offset - length;
  }
}

/**
 * The checksum covers the length and all that follows its own field. This function overwrites that field.
 * @param {Buffer} frame
 */
export function checksum(frame) {
  return crc32(frame.copyWithin(4, 0, 4).subarray(4));
}

/** @type {(type: number, id: number, bodyBytes: number, fill?: (body: Cursor) => void) => Buffer} */
export function frameOf(type, id, bodyBytes, fill) {
  const frame = Buffer.allocUnsafe(HEADER_BYTES + bodyBytes);
  const fields = new Cursor(frame).putNumber(4, frame.length - 8).putNumber(4, 0);
  fields.putNumber(1, type).putNumber(3, 0).putNumber(8, id);
  fill?.(fields);
  frame.writeUInt32BE(checksum(frame), 4);
  return frame;
}

/** @type {(id: number, request: Request, name: Name | undefined, settles: boolean) => Buffer} */
export function callFrame(id, { method, path, subject = EMPTY, body = EMPTY, wantsEmptied }, name, settles) {
  const flags = (name ? 1 : 0) | (settles ? 2 : 0) | (wantsEmptied ? 4 : 0);
  if (settles && method === 'PUT') body = EMPTY;

  return frameOf(FRAME.call, id, (name ? 38 : 6) + path.length + subject.length + body.length, (fields) => {
    fields.putNumber(1, METHODS[method]).putNumber(1, flags).putNumber(2, path.length).putNumber(2, subject.length);
    if (name) fields.putBytes(name.client).putNumber(8, name.number).putNumber(8, name.validUntil);
    fields.buffer.write(path, fields.skip(path.length), 'latin1');
    fields.putBytes(subject).putBytes(body);
  });
}

/** @type {(body: Buffer, key: string, at?: number) => { entry: Entry, created: number }} */
export function itemOf(body, key, at) {
  const fields = new Cursor(body);
  const revision = fields.number(8);
  const version = fields.number(8);
  const created = fields.number(8);
  const ttlMs = fields.number(8) || undefined;
  return { entry: withType({ key, value: fields.text(), version, ttlMs, revision: at ?? revision }), created };
}

/** @type {(body: Buffer, keysOnly?: boolean, at?: number) => { revision: number, next: Buffer, entries: Entry[] }} */
export function pageOf(body, keysOnly, at) {
  const fields = new Cursor(body);
  const current = fields.number(8);
  const revision = at ?? current;
  const count = fields.number(4);
  const next = fields.bytes(fields.number(2));
  const records = new Cursor(fields.bytes(count * (keysOnly ? 2 : 23)));

  const entries = Array.from({ length: count }, () => {
    if (keysOnly) return { key: fields.text(records.number(2)), value: '', version: 0, revision };
    const type = TYPES[records.number(1)];
    const key = fields.text(records.number(2));
    const value = fields.text(records.number(4));
    return withType({ key, value, version: records.number(8), ttlMs: records.number(8) || undefined, revision }, type);
  });
  return { revision, next, entries };
}

/** @type {(fields: Cursor) => { kind: number, lastRevision: number, event: Update }} */
export function readEvent(fields) {
  const kind = fields.number(1);
  /** @type {Update} */
  const event = { revision: fields.number(8), changes: [] };
  const lastRevision = fields.number(8);
  const records = new Cursor(fields.bytes(7 * fields.number(4)));

  while (records.offset < records.buffer.length) {
    const type = TYPES[records.number(1)];
    const key = fields.text(records.number(2));
    const value = fields.text(records.number(4));
    if (type === 'emptied') (event.emptied ??= []).push({ start: key, end: value });
    else event.changes.push(type === 'deleted' ? { key, value: undefined } : withType({ key, value }, type));
  }
  return { kind, lastRevision, event };
}
