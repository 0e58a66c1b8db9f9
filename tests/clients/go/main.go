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
	user      string
	password  string
	isTuned   bool
}

// A connection is a client of a library.
type connection struct {
	// push appends a value to a list.
	push  func(key, value string) error
	close func() error
}

const master = "moon"

// The other libraries compile slowly, so they need the build tag `all`.
var libraries = map[string]func(target) (*connection, error){"go-redis": connectGoRedis}

func connect(name string) (*connection, error) {
	parts := strings.Split(name+"/", "/")
	addresses := strings.Split(os.Getenv(strings.ToUpper(parts[1])), ",")
	to := target{mode: parts[1], addresses: addresses, isTuned: parts[2] == "tuned"}
	if user, password, hasLogin := strings.Cut(parts[2], ":"); hasLogin {
		to.user, to.password = user, password
	}
	if isForOneWrite(name) {
		to.mode = "standalone"
	}
	if os.Getenv("TLS_CA") != "" {
		to.tls = &tls.Config{}
	}
	return libraries[parts[0]](to)
}

func isForOneWrite(name string) bool { return strings.Contains(name, "/node") }

// A client has no connection between a success and the next write, if it is for one write.
type client struct {
	name       string
	connection *connection
}

func (c *client) write(key, value string) (err error) {
	if c.connection == nil {
		if c.connection, err = connect(c.name); err != nil {
			return err
		}
	}
	if err = c.connection.push(key, value); err == nil && isForOneWrite(c.name) {
		err = c.connection.close()
		c.connection = nil
	}
	return err
}

func main() {
	clients := map[string]*client{}
	for _, name := range os.Args[1:] {
		connection, err := connect(name)
		if err != nil {
			log.Fatalf("%s cannot connect: %v", name, err)
		}
		clients[name] = &client{name, connection}
	}
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		words := strings.Fields(lines.Text())
		go func() {
			if err := clients[words[0]].write(words[1], words[2]); err != nil {
				fmt.Printf("%s %q\n", words[2], err)
			} else {
				fmt.Println(words[2], "ok")
			}
		}()
	}
}
