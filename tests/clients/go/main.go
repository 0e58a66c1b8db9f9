// The Go libraries. ../load.py describes the arguments, the input and the output.
package main

import (
	"bufio"
	"crypto/tls"
	"fmt"
	"log"
	"os"
	"strings"
)

// A target has what a library needs to connect.
type target struct {
	mode      string
	addresses []string
	tls       *tls.Config
	isTuned   bool
}

// A push appends a value to a list.
type push func(key, value string) error

const master = "moon"

// The other libraries compile slowly, so they need the build tag `all`.
var libraries = map[string]func(target) (push, error){"go-redis": connectGoRedis}

func connect(name string) (push, error) {
	parts := strings.Split(name, "/")
	addresses := strings.Split(os.Getenv(strings.ToUpper(parts[1])), ",")
	to := target{mode: parts[1], addresses: addresses, isTuned: len(parts) > 2}
	if os.Getenv("TLS_CA") != "" {
		to.tls = &tls.Config{}
	}
	return libraries[parts[0]](to)
}

func main() {
	clients := map[string]push{}
	for _, name := range os.Args[1:] {
		client, err := connect(name)
		if err != nil {
			log.Fatalf("%s cannot connect: %v", name, err)
		}
		clients[name] = client
	}
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		words := strings.Fields(lines.Text())
		go func() {
			if err := clients[words[0]](words[1], words[2]); err != nil {
				fmt.Printf("%s %q\n", words[2], err)
			} else {
				fmt.Println(words[2], "ok")
			}
		}()
	}
}
