import os, socket, struct, sys, zlib
node = socket.create_connection(("localhost", int(sys.argv[1])), timeout=10)
replies = node.makefile("rb")

def send(frame_type, body):
    rest = struct.pack(">BBHQ", frame_type, 0, 0, 1) + body         # type, flags, group, request id
    length = struct.pack(">I", len(rest))
    node.sendall(length + struct.pack(">I", zlib.crc32(length + rest)) + rest)

def receive():
    length, checksum = struct.unpack(">II", replies.read(8))
    return replies.read(length)[12:]                                # the body

def request(operation, client=bytes(16), valid_until=0, number=0):
    send(0x30, struct.pack(">I16sQQQ", 5000, client, valid_until, number, number) + operation)
    reply = receive()
    reply = reply[3 + reply[2]:]                                    # skip the leader and its address
    return reply[2:] if reply[0] == 1 else sys.exit(f"class {reply[0]}, code {reply[1]}")

send(0x01, b"SYNOD\0\r\n" + struct.pack(">HHQBQB", 6, 8, 0, 0, 0, 2))       # the client's HELLO: versions 6 to 8
receive()                                                                   # the node's HELLO
version, log_time = struct.unpack_from(">HQ", request(b"\x16"))             # op 22: nodes
put = b"\x83\x00" + struct.pack(">H5sI4s", 5, b"color", 4, b"blue")         # op 131: put
request(put, client=os.urandom(16), valid_until=log_time + 6000, number=1)
print(request(b"\x10" + struct.pack(">H5s", 5, b"color"))[37:].decode())    # op 16: get
