package main

import (
	"context"
	"time"

	"github.com/redis/go-redis/v9"
)

func connectGoRedis(to target) (*connection, error) {
	var client redis.UniversalClient
	switch to.mode {
	case "standalone":
		client = redis.NewClient(&redis.Options{Addr: to.addresses[0], TLSConfig: to.tls, Username: to.user, Password: to.password})
	case "sentinel":
		client = redis.NewFailoverClient(&redis.FailoverOptions{
			MasterName: master, SentinelAddrs: to.addresses, TLSConfig: to.tls,
			Username: to.user, Password: to.password, SentinelUsername: to.user, SentinelPassword: to.password,
		})
	case "cluster":
		options := redis.ClusterOptions{Addrs: to.addresses, TLSConfig: to.tls, Username: to.user, Password: to.password}
		if to.isTuned {
			options.ClusterStateReloadInterval = time.Second
		}
		client = redis.NewClusterClient(&options)
	}
	push := func(key, value string) error {
		return client.RPush(context.Background(), key, value).Err()
	}
	return &connection{push, client.Close}, nil
}
