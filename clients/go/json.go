package synod

import (
	"encoding/base64"
	"encoding/json/jsontext"
	"encoding/json/v2"
	"fmt"
	"time"
)

// object has the fields of a JSON object in a request, each with a comma in front. A method extends its receiver, as
// append does.
type object []byte

func (o object) name(name string) object {
	if cap(o) == 0 {
		o = make(object, 0, 64)
	}
	return append(append(append(o, `,"`...), name...), `":`...)
}

// with adds a text, as base64 if it is not UTF-8.
func (o object) with(name, text string) object {
	if quoted, err := jsontext.AppendQuote(o.name(name), text); err == nil {
		return quoted
	}
	return append(base64.StdEncoding.AppendEncode(append(o.name(name+"_base64"), '"'), []byte(text)), '"')
}

// withJSON adds a number, a boolean, or a string that is JSON already.
func (o object) withJSON(name string, value any) object { return fmt.Append(o.name(name), value) }

func (o object) withArray(name string, count int, element func(index int) object) object {
	o = append(o.name(name), '[')
	for i := range count {
		if i > 0 {
			o = append(o, ',')
		}
		o = element(i).appendTo(o)
	}
	return append(o, ']')
}

func (o object) appendTo(out []byte) []byte {
	return append(append(append(out, '{'), o[min(1, len(o)):]...), '}')
}

func (o object) encode() string { return "{" + string(o[min(1, len(o)):]) + "}" }

func milliseconds(d time.Duration) int64 {
	return (d + time.Millisecond - 1).Milliseconds()
}

// reply has the fields of all answers in JSON. Of a field and its base64 form, at most one is set.
type reply struct {
	Held     bool          `json:"held"`
	Revision *int64        `json:"revision"`
	Answers  []actionReply `json:"answers"`

	Error   string `json:"error"`
	Message string `json:"message"`
	Outcome string `json:"outcome"`

	Count     int64  `json:"count"`
	Next      string `json:"next"`
	NextBytes []byte `json:"next_base64"`

	ID      string `json:"id"`
	IDBytes []byte `json:"id_base64"`
	Hold    string `json:"hold"`
	Token   int64  `json:"token"`
	Seat    int    `json:"seat"`
	Lost    []int  `json:"lost"`
}

type actionReply struct {
	Answer     string `json:"answer"`
	Error      string `json:"error"`
	Value      string `json:"value"`
	ValueBytes []byte `json:"value_base64"`
	Version    int64  `json:"version"`
	Number     int64  `json:"number"`
	Length     int64  `json:"length"`
}

// replyOf decodes the answer to a request that may have failed.
func replyOf(result response, err error) (r reply, _ error) {
	if err == nil && json.Unmarshal(result.body, &r) != nil {
		return reply{}, unfitAnswer()
	}
	return r, err
}

func (r reply) revision() int64 {
	if r.Revision == nil {
		return 0
	}
	return *r.Revision
}

func (a actionReply) answer() Answer {
	if a.Answer == "failed" {
		return Answer{Err: newError(ErrNotDone, a.Error, "the key was not read")}
	}
	value := a.Value + string(a.ValueBytes)
	return Answer{Found: a.Answer != "not_found", Value: value, Version: a.Version, Number: a.Number + a.Length}
}
