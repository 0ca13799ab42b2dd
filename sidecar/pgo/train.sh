#!/bin/sh
# train.sh BINARY: sends writes and reads through a Raft group on loopback, and stops it so that it writes its profiles.
# Needs nginx, h2load, curl and openssl.
set -eu
binary=$(realpath "$1")
document=$(dirname "$(realpath "$0")")/document.json
directory=$(mktemp -d)
cd "$directory"
processes=

stop() {
    for process in $processes; do
        kill "$process" || true
    done
    wait
    rm -rf "$directory"
}
trap stop EXIT

# Runs a program in the background, with a time limit.
start() {
    timeout --foreground --kill-after 60 900 "$@" &
    processes="$! $processes"
}

new_key() {
    openssl req -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=training "$@"
}

# load MEMBER CLIENTS REQUESTS [OPTION...]: fails unless every request succeeds.
load() {
    url=http://127.0.0.1:1712$1/orders
    clients=$2
    requests=$3
    shift 3
    timeout 120 h2load --h1 --clients "$clients" --requests "$requests" "$@" "$url" > report
    grep "status codes: $requests 2xx" report || {
        cat report
        exit 1
    }
}

new_key -x509 -keyout ca.key -out ca.crt
for n in 0 1 2; do
    mkdir -p $n/document $n/state $n/run
    cp "$document" ca.crt $n/document
    echo "subjectAltName=URI:decree://home/shop/training/app-$n/$n" > name
    new_key -keyout $n/document/own.key |
        openssl x509 -req -CA ca.crt -CAkey ca.key -CAcreateserial -extfile name -out $n/document/own.crt
    cat > $n/nginx.conf <<END
daemon off;
master_process off;
pid nginx.pid;
events {}
http {
    access_log off;
    default_type application/json;
    server {
        listen 127.0.0.1:1718$n;
        return 200 '{"approved": true}';
    }
}
END
    start nginx -p "$directory/$n" -c nginx.conf -e stderr
    start "$binary" --pod app-$n --app-port 1718$n --state-in-memory \
        --document $n/document --state $n/state --run $n/run \
        --api 127.0.0.1:1710$n --health 127.0.0.1:1711$n --replicate 127.0.0.1:1712$n --peers 127.0.0.1:1713$n
done

printf '{"note": "%30s"}' '' > small
printf '{"note": "%900s"}' '' > large
for n in 0 1 2; do
    curl --fail --silent --show-error --noproxy '*' --max-time 5 --retry 60 --retry-delay 1 --retry-all-errors \
        http://127.0.0.1:1711$n/readyz
    load $n 2 1000 --data small --header 'Content-Type: application/json'
    load $n 24 2400 --data large --header 'Content-Type: application/json'
    load $n 4 2000
done
