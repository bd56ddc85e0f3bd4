#!/bin/sh
# Makes the stores in this directory with OpenSSL 3 and the keytool of Java 17. The certificates are
# valid for a century, and the keys protect nothing. Afterwards, update the fuzz corpus.
set -eu
cd "$(dirname "$0")"
rm -f ./*.jks ./*.p12 ./*.jceks ./*.pem ./*.crt ./*.key
export LC_ALL=C.UTF-8
password=store-secret
unicode=pässwörd€

new_certificate() {
    openssl req -x509 -config /dev/null -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 36500 "$@"
}
new_certificate -subj /CN=ca -keyout ca.key -out ca.crt -addext basicConstraints=critical,CA:TRUE
new_certificate -subj /CN=zk -keyout zk.key -out zk.crt -CA ca.crt -CAkey ca.key -addext subjectAltName=DNS:localhost
rm ca.key

pkcs12() {
    openssl pkcs12 -export -inkey zk.key -in zk.crt -certfile ca.crt -name zk -passout "pass:$password" -out "$@"
}
pkcs12 openssl.p12
pkcs12 openssl-legacy.p12 -legacy
pkcs12 openssl-sha512.p12 -macalg sha512 -keypbe aes-128-cbc -certpbe des-ede3-cbc
pkcs12 empty-password.p12 -passout pass: -keypbe PBE-SHA1-3DES
pkcs12 unicode.p12 -passout "pass:$unicode" -keypbe PBE-SHA1-3DES
pkcs12 plain.p12 -keypbe NONE -certpbe NONE -nomac
pkcs12 no-mac.p12 -iter 1 -nomac -keypbe PBE-SHA1-3DES
pkcs12 camellia.p12 -keypbe camellia-128-cbc
pkcs12 slow-sum.p12 -iter 1700000
pkcs12 slow-key.p12 -iter 5000001 -nomac -certpbe NONE
openssl pkcs12 -export -nokeys -in ca.crt -passout "pass:$password" -out openssl-ca.p12

encrypted_pem() {
    file=$1
    shift
    openssl pkcs8 -topk8 -in zk.key -passout "pass:$password" "$@" | cat - zk.crt ca.crt >"$file"
}
encrypted_pem aes.pem
encrypted_pem 3des.pem -v1 PBE-SHA1-3DES
encrypted_pem des.pem -v1 PBE-MD5-DES -provider legacy -provider default
encrypted_pem scrypt.pem -scrypt

key_tool() {
    keytool -J-XX:TieredStopAtLevel=1 -noprompt "$@"
}
import() {
    key_tool -importkeystore -srckeystore openssl.p12 -srcstorepass "$password" -deststorepass "$password" \
        -destkeystore "$@"
}
import keytool.jks -deststoretype JKS
import keytool.p12 -deststoretype PKCS12
import keytool-legacy.p12 -deststoretype PKCS12 -J-Dkeystore.pkcs12.legacy
import keytool.jceks -deststoretype JCEKS
import key-password.jks -deststoretype JKS -srcalias zk -destkeypass another-secret
key_tool -genkeypair -keyalg RSA -keysize 2048 -alias zk -dname CN=self-signed -ext san=dns:localhost \
    -validity 36500 -storetype JKS -keystore unicode.jks -storepass "$unicode" -keypass "$unicode"
key_tool -exportcert -rfc -alias zk -keystore unicode.jks -storepass "$unicode" -file self-signed.crt

for type in jks p12; do
    cp "keytool.$type" "two-keys.$type"
    key_tool -genkeypair -keyalg EC -alias other -dname CN=other -validity 36500 -keystore "two-keys.$type" \
        -storepass "$password" -keypass "$password"
    cp "keytool.$type" "key-and-trusted.$type"
    key_tool -importcert -alias peer -file self-signed.crt -keystore "key-and-trusted.$type" -storepass "$password"
done
key_tool -importcert -alias ca -file ca.crt -storetype JKS -keystore trust.jks -storepass "$password"
key_tool -importcert -alias ca -file ca.crt -storetype PKCS12 -keystore trust.p12 -storepass "$password"
