# shellcheck shell=bash disable=SC2154
# The page of kvctl.
readme_cluster
follow docs/reference/kvctl.md#kvctl
follow docs/reference/kvctl.md#connect-to-a-cluster
follow docs/reference/kvctl.md#databases
follow docs/reference/kvctl.md#wait-for-a-healthy-cluster
cp conf/test.conf kv.conf
for command in get put append delete incr cas scan expire persist ttl batch txn watch top status health backup restore archive import export unlock; do
    kvctl help "$command" >/dev/null
    kvserver ctl help "$command" >/dev/null
done
kvctl help txn >/dev/null
kvctl put $'draft:a\nb' text >/dev/null
kvctl scan draft: --keys-only | xargs -r -d '\n' kvctl delete --escaped -- >"$printed"
[ "$(cat "$printed")" = 1 ]
kvctl -f kv.conf status >/dev/null 2>&1
kvctl top --count 1 >/dev/null
# The status 4 is a degraded store: this machine may have little free space.
kvctl health >/dev/null || [ $? = 4 ]
kvctl health --json >/dev/null || [ $? = 4 ]
# The lines after the prompt, and the answers between them.
session=$(sed -n '/^    \$ kvctl prompt$/,/^$/s/^    //p' "$root/docs/reference/kvctl.md")
answers=$(sed -n 's/^kvctl> //p' <<<"$session" | kvctl prompt)
[ "$answers" = "$(grep -v '^\$ \|^kvctl> ' <<<"$session")" ]
kvctl watch --prefix user: >watch.txt 2>&1 &
watch=$!
wait_until grep 'watching from revision' watch.txt
kvctl set user:7 Ada >/dev/null
wait_until grep -P 'set\tuser:7\tAda' watch.txt
stop $watch
sed -n '/^    if$/,/^$/s/^    //p' "$root/docs/reference/kvctl.md" >order.txt
says OK kvctl txn order.txt
says 2 kvctl get stock
says 1 kvctl batch <<<'incr stock -1'
