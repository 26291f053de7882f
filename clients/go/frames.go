package synod

import (
	"bufio"
	"encoding/binary"
	"errors"
	"hash/crc32"
)

// This file has the bytes of a channel, which docs/reference/channel.md specifies.

const (
	framePing   = 0x02
	frameError  = 0x04
	frameCall   = 0x32
	frameAnswer = 0x33
	frameCancel = 0x34

	flagMore = 1 // of an answer

	flagNamed   = 1
	flagSettle  = 2
	flagEmptied = 4

	headerBytes   = 20
	frameBytesMax = 68 << 20
)

type method byte

const (
	methodGet method = iota + 1
	methodPut
	methodPost
	methodDelete
)

var errMalformed = errors.New("the node has sent a malformed frame")

// appendFrame appends a frame whose body is what fill appends.
func appendFrame(out []byte, kind byte, id uint64, fill func([]byte) []byte) []byte {
	start := len(out)
	out = append(out, 0, 0, 0, 0, 0, 0, 0, 0, kind, 0, 0, 0)
	out = fill(binary.BigEndian.AppendUint64(out, id))

	frame := out[start:]
	binary.BigEndian.PutUint32(frame, uint32(len(frame)-8))
	binary.BigEndian.PutUint32(frame[4:], checksum(frame))
	return out
}

func checksum(frame []byte) uint32 {
	return crc32.Update(crc32.ChecksumIEEE(frame[:4]), crc32.IEEETable, frame[8:])
}

// appendCall appends the body of a CALL frame.
func (r *request) appendCall(out []byte) []byte {
	out = append(out, byte(r.method), r.flags)
	out = binary.BigEndian.AppendUint16(out, uint16(len(r.path)))
	out = binary.BigEndian.AppendUint16(out, uint16(len(r.subject)))
	if r.flags&flagNamed != 0 {
		out = append(out, r.name.client[:]...)
		out = binary.BigEndian.AppendUint64(out, r.name.number)
		out = binary.BigEndian.AppendUint64(out, r.name.validUntil)
	}
	out = append(out, r.path...)
	out = append(out, r.subject...)
	return append(out, r.body...)
}

// frameReader keeps a partial frame after an error, so that another goroutine can go on after an interrupted one.
type frameReader struct {
	input      *bufio.Reader
	partial    []byte // its capacity is the size of the frame
	onArriving func() // a part of a large frame has arrived
}

// next returns a whole frame with its header, in memory of its own.
func (r *frameReader) next() ([]byte, error) {
	if r.partial == nil {
		header, err := r.input.Peek(headerBytes)
		if err != nil {
			return nil, err
		}
		length := binary.BigEndian.Uint32(header)
		if length < headerBytes-8 || length > frameBytesMax {
			return nil, errMalformed
		}
		r.partial = make([]byte, 0, 8+length)
	}

	for size := cap(r.partial); len(r.partial) < size; {
		count, err := r.input.Read(r.partial[len(r.partial):size])
		r.partial = r.partial[:len(r.partial)+count]
		if err != nil && len(r.partial) < size {
			return nil, err
		}
		if size > smallBytesMax {
			r.onArriving()
		}
	}

	frame := r.partial
	r.partial = nil
	if checksum(frame) != binary.BigEndian.Uint32(frame[4:]) {
		return nil, errMalformed
	}
	return frame, nil
}

// cursor reads the fields of a body. Beyond its end, it returns nothing or 0, and sets isShort.
type cursor struct {
	rest    []byte
	isShort bool
}

func (c *cursor) bytes(count int64) []byte {
	if count > int64(len(c.rest)) {
		*c = cursor{isShort: true}
		return nil
	}
	field := c.rest[:count]
	c.rest = c.rest[count:]
	return field
}

// number reads a big-endian number of so many bytes.
func (c *cursor) number(size int64) (number int64) {
	for _, b := range c.bytes(size) {
		number = number<<8 | int64(b)
	}
	return number
}

// pair reads the key and the value of a record, whose next fields are their lengths.
func (c *cursor) pair(record *cursor) (key, value string) {
	keyBytes := record.number(2)
	both := string(c.bytes(keyBytes + record.number(4)))
	split := min(keyBytes, int64(len(both)))
	return both[:split], both[split:]
}

// err is the error of a call whose answer has been read.
func (c *cursor) err() error {
	if c.isShort {
		return unfitAnswer()
	}
	return nil
}

func unfitAnswer() *Error {
	return newError(ErrUnknownOutcome, "http", "the answer does not fit the call")
}

// The types of records that are no keys.
const (
	typeDeleted = 0
	typeEmptied = 7
)

// collectionTypes has no name for a string, because programs compare entries with literals that have no Type.
var collectionTypes = [256]string{2: "hash", 3: "list", 4: "set", 5: "zset", 6: "stream"}
