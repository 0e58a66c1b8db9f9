# shellcheck shell=bash disable=SC2154
# The page on gRPC. The step `grpc` runs this file, because it installs the clients.
begin docs/libraries/grpc.md
ln -s "$root/crates" .
cargo run -p fiber-rpc --example words -- serve >words.log 2>&1 &
words=$!
wait_until grep listening words.log
blocks docs/libraries/grpc.md#call-a-server python >call.py
follow docs/libraries/grpc.md#call-a-server
follow docs/libraries/grpc.md#call-a-grpc-server-from-rust
says 'rpc Split ( .moon.words.Text ) returns ( stream .moon.words.Text );' grpcurl -plaintext 127.0.0.1:7788 describe
says 'Code: NotFound' grpcurl -plaintext -d '{"service": "absent"}' 127.0.0.1:7788 grpc.health.v1.Health/Check
says '"words":1' rpcctl 127.0.0.1:7788 call moon.words.Words.Count '{"text": "native"}'
stop "$words"
