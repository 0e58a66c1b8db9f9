//go:build all

package main

import (
	"context"

	"github.com/redis/rueidis"
)

func init() { libraries["rueidis"] = connectRueidis }

// rueidis finds out by itself whether an address belongs to a cluster.
func connectRueidis(to target) (push, error) {
	options := rueidis.ClientOption{InitAddress: to.addresses, TLSConfig: to.tls}
	if to.mode == "sentinel" {
		options.Sentinel = rueidis.SentinelOption{MasterSet: master, TLSConfig: to.tls}
	}
	client, err := rueidis.NewClient(options)
	if err == nil && to.mode != "cluster" {
		// This panics if rueidis takes the server for a cluster.
		err = client.Do(context.Background(), client.B().Mget().Key("a", "b").Build()).Error()
	}
	return func(key, value string) error {
		return client.Do(context.Background(), client.B().Rpush().Key(key).Element(value).Build()).Error()
	}, err
}
