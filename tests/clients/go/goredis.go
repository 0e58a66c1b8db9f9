package main

import (
	"context"
	"time"

	"github.com/redis/go-redis/v9"
)

func connectGoRedis(to target) (push, error) {
	var client redis.Cmdable
	switch to.mode {
	case "standalone":
		client = redis.NewClient(&redis.Options{Addr: to.addresses[0], TLSConfig: to.tls})
	case "sentinel":
		client = redis.NewFailoverClient(&redis.FailoverOptions{MasterName: master, SentinelAddrs: to.addresses, TLSConfig: to.tls})
	case "cluster":
		options := redis.ClusterOptions{Addrs: to.addresses, TLSConfig: to.tls}
		if to.isTuned {
			options.ClusterStateReloadInterval = time.Second
		}
		client = redis.NewClusterClient(&options)
	}
	return func(key, value string) error {
		return client.RPush(context.Background(), key, value).Err()
	}, nil
}
