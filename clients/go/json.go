package synod

import (
	"bytes"
	"encoding/json"
	"strconv"
)

// This file has shortcuts for the usual requests and replies, and leaves everything else to encoding/json. That package
// alone would take a quarter of the CPU time of a get, and almost half of that of a watch event.

// appendJSON appends an object of a request, or a value in one.
func appendJSON(out []byte, value any) []byte {
	switch value := value.(type) {
	case object:
		out = append(out, '{')
		for name, field := range value {
			out = append(appendString(out, name), ':')
			out = append(appendJSON(out, field), ',')
		}
		return append(bytes.TrimSuffix(out, []byte(",")), '}')
	case []object:
		out = append(out, '[')
		for _, element := range value {
			out = append(appendJSON(out, element), ',')
		}
		return append(bytes.TrimSuffix(out, []byte(",")), ']')
	case string:
		return appendString(out, value)
	}
	encoded, _ := json.Marshal(value) // bytes, a whole number or a boolean
	return append(out, encoded...)
}

func appendString(out []byte, text string) []byte {
	for _, b := range []byte(text) {
		if b < ' ' || b > '~' || b == '"' || b == '\\' {
			encoded, _ := json.Marshal(text)
			return append(out, encoded...)
		}
	}
	out = append(out, '"')
	out = append(out, text...)
	return append(out, '"')
}

// decode reads the JSON of a response or an event. The reply keeps no reference to data.
func (r *reply) decode(data []byte) error {
	if r.scan(data) {
		return nil
	}
	var decoded reply
	err := json.Unmarshal(data, &decoded)
	*r = decoded
	return err
}

// scan reads JSON without spaces whose fields it knows, and reports whether data was such.
func (r *reply) scan(data []byte) bool {
	s := scanner{bytes.TrimSpace(data)}
	isKnown := s.object(func(name []byte) bool {
		switch string(name) {
		case "held":
			r.Held = s.skip("true")
			return r.Held || s.skip("false")
		case "revision":
			return s.number(&r.Revision)
		case "joined":
			return s.number(&r.Joined)
		case "count":
			return s.number(&r.Count)
		case "next":
			return s.text(&r.Next)
		case "entries":
			return s.items(&r.Entries)
		case "answers":
			return s.items(&r.Answers)
		case "changes":
			return s.items(&r.Changes)
		}
		return s.field(&r.item, name)
	})
	return isKnown && len(s.rest) == 0
}

// scanner has the unread input. Each method reports whether it has found what it reads.
type scanner struct{ rest []byte }

func (s *scanner) field(i *item, name []byte) bool {
	switch string(name) {
	case "key":
		return s.text(&i.Key)
	case "value":
		return s.text(&i.Value)
	case "answer":
		return s.text(&i.Answer)
	case "change":
		return s.text(&i.Change)
	case "version":
		return s.number(&i.Version)
	case "created":
		return s.number(&i.Created)
	case "number":
		return s.number(&i.Number)
	case "ttl_ms":
		return s.number(&i.TTLMs)
	case "type":
		if s.skip(`"` + typeString + `"`) { // saves an allocation for most keys
			i.Type = typeString
			return true
		}
		return s.text(&i.Type)
	case "time", "user", "cause", "lease":
		return s.quoted() != nil
	}
	return false
}

func (s *scanner) object(field func(name []byte) bool) bool {
	return s.sequence("{", "}", func() bool {
		name := s.quoted()
		return name != nil && s.skip(":") && field(name[1:len(name)-1])
	})
}

func (s *scanner) items(into *[]item) bool {
	*into = []item{}
	return s.sequence("[", "]", func() bool {
		*into = append(*into, item{})
		last := &(*into)[len(*into)-1]
		return s.object(func(name []byte) bool { return s.field(last, name) })
	})
}

func (s *scanner) sequence(opening, closing string, element func() bool) bool {
	if !s.skip(opening) {
		return false
	}
	for isFirst := true; !s.skip(closing); isFirst = false {
		if !(isFirst || s.skip(",")) || !element() {
			return false
		}
	}
	return true
}

func (s *scanner) skip(token string) bool {
	if len(s.rest) < len(token) || string(s.rest[:len(token)]) != token {
		return false
	}
	s.rest = s.rest[len(token):]
	return true
}

// quoted returns a string with its quotes and escapes, or nil.
func (s *scanner) quoted() []byte {
	from := s.rest
	if !s.skip(`"`) {
		return nil
	}
	for {
		end := bytes.IndexByte(s.rest, '"')
		if end < 0 {
			return nil
		}
		backslashes := end - len(bytes.TrimRight(s.rest[:end], `\`))
		if s.rest = s.rest[end+1:]; backslashes%2 == 0 {
			return from[:len(from)-len(s.rest)]
		}
	}
}

func (s *scanner) text(into *string) bool {
	quoted := s.quoted()
	if quoted != nil && bytes.IndexByte(quoted, '\\') < 0 {
		*into = string(quoted[1 : len(quoted)-1])
		return true
	}
	var unescaped string
	err := json.Unmarshal(quoted, &unescaped)
	*into = unescaped
	return err == nil
}

func (s *scanner) number(into *int64) bool {
	end := max(bytes.IndexAny(s.rest, ",}"), 0)
	number, err := strconv.ParseInt(string(s.rest[:end]), 10, 64)
	*into = number
	s.rest = s.rest[end:]
	return err == nil
}
