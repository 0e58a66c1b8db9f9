# shellcheck shell=bash disable=SC2154
# The README, and the pages for developers of applications.
begin README.md
cargo run -p fiber-runtime --example test_hook >hook.txt &
hook=$!
cargo run --release -p kvserver --bin kvserver -- cluster -n 3 -f conf/test.conf --data data >cluster.log 2>&1 &
wait_until shown 'cluster -n 3' cluster.log
cargo run -p fiber-runtime --example test_iomanager >shown.txt
shown test_iomanager shown.txt
cargo run -p fiber-rpc --example friend_rpc >shown.txt
shown friend_rpc shown.txt
says OK redis-cli -p 21930 set greeting hello
says hello redis-cli -p 21931 get greeting
says hello redis-cli -c -p 31930 get greeting
says 2193 redis-cli -p 22030 sentinel get-master-addr-by-name moon
says hello target/release/kvserver ctl -f conf/test.conf get greeting
says OK redis-cli -p 21930 set user:1 Ada
target/release/kvserver ctl -f conf/test.conf changes --match 'user:*' --from copy --until-current >shown.txt
shown ' changes ' shown.txt
cargo run --release -p moon-bench --bin fiber_stress_test -- conf/test.conf 4 100 100 mixed --verify >shown.txt 2>&1
shown fiber_stress_test shown.txt
wait $hook
shown test_hook hook.txt
cargo run -p rpcctl -- --help >/dev/null

blocks docs/develop/clients.md#python python >visits.py
follow docs/develop/clients.md#python
blocks docs/develop/clients.md#nodejs js >visits.mjs
follow docs/develop/clients.md#nodejs
# The step `build-clients` has taken both programs from the page.
ln -s "$root"/target/clients/manual/{visits,Visits.java} .
ln -s "$root/target/clients/jars" lib
follow docs/develop/clients.md#go
follow docs/develop/clients.md#java
diff <(blocks docs/develop/clients.md#rust rust) <(sed '1,/^$/d' "$root/crates/kv-client/examples/visits.rs")
follow docs/develop/clients.md#rust
says 5 redis-cli -p 21930 get visits
follow docs/develop/retries.md#apply-a-write-only-once
says 2 redis-cli -p 21930 get orders
follow docs/develop/reads.md#lease-reads
follow docs/develop/reads.md#local-reads
follow docs/develop/expiry.md#expiry-and-clocks
follow docs/develop/scripts.md#scripts
