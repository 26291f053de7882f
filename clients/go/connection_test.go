package synod

import (
	"bufio"
	"strings"
	"testing"
)

func BenchmarkHead(b *testing.B) {
	const usual = "HTTP/1.1 200 OK\r\nDate: Sat, 31 Jan 2026 12:00:00 GMT\r\nContent-Type: application/json\r\n" +
		"Content-Length: 2\r\nETag: \"12\"\r\nCache-Control: no-store\r\nCross-Origin-Resource-Policy: same-origin\r\n" +
		"Content-Security-Policy: default-src 'none'\r\nX-Content-Type-Options: nosniff\r\n\r\n{}"
	for name, text := range map[string]string{"shortcut": usual, "general": strings.Replace(usual, "OK", "Ok", 1)} {
		b.Run(name, func(b *testing.B) {
			reader := bufio.NewReader(nil)
			for range b.N {
				reader.Reset(strings.NewReader(text))
				if _, err := readHead(reader); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}
