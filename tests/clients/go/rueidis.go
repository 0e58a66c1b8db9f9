//go:build all

package main

import (
	"context"

	"github.com/redis/rueidis"
)

func init() { libraries["rueidis"] = connectRueidis }

// rueidis finds out by itself whether an address belongs to a cluster.
func connectRueidis(to target) (*connection, error) {
	options := rueidis.ClientOption{InitAddress: to.addresses, TLSConfig: to.tls, Username: to.user, Password: to.password}
	if to.mode == "sentinel" {
		options.Sentinel = rueidis.SentinelOption{MasterSet: master, TLSConfig: to.tls, Username: to.user, Password: to.password}
	}
	client, err := rueidis.NewClient(options)
	if err != nil {
		return nil, err
	}
	if to.mode != "cluster" {
		// This panics if rueidis takes the server for a cluster.
		if err := client.Do(context.Background(), client.B().Mget().Key("a", "b").Build()).Error(); err != nil {
			client.Close()
			return nil, err
		}
	}
	push := func(key, value string) error {
		return client.Do(context.Background(), client.B().Rpush().Key(key).Element(value).Build()).Error()
	}
	return &connection{push, func() error { client.Close(); return nil }}, nil
}
