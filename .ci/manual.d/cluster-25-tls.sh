# shellcheck shell=bash disable=SC2154,SC2086
# Certificates.
follow docs/operate/tls.md#connect-with-tls
follow docs/operate/tls.md#renew-certificates
follow docs/operate/tls.md#mutual-tls-for-clients
if redis-cli $REDIS ping 2>&1 | grep PONG; then fail 'a client without a certificate is served'; fi
follow docs/operate/tls.md#turn-mutual-tls-off
says PONG redis-cli $REDIS ping
# The rules of Python 3.13 and newer.
openssl verify -x509_strict -purpose sslserver -CAfile "$CA" /etc/kvserver/node.pem >/dev/null
openssl verify -x509_strict -purpose sslclient -CAfile /etc/kvserver/client-ca.pem shop.pem >/dev/null

begin docs/reference/access-control.md#certificates
cp "$CA" .
sed -E 's#=/etc/kvserver/(node|ca)\.pem#=\1.pem#' "$CONF" >wrong.conf
printf 'subjectAltName=DNS:kv.internal\nextendedKeyUsage=serverAuth\n' >wrong.ext
openssl x509 -req -in node.csr -CA ca.pem -CAkey ca.key -extfile wrong.ext -out node.pem 2>/dev/null
says "$(blocks docs/reference/access-control.md#certificates text)" kvserver check wrong.conf
openssl x509 -req -in node.csr -CA ca.pem -CAkey ca.key -out node.pem 2>/dev/null
if says 'Version: 1' openssl x509 -in node.pem -text; then says 'X.509 version 1' kvserver check wrong.conf; fi
rm ca.pem node.pem wrong.*
