#!/bin/bash
# Records what the programs of a released version store, answer and print. README.md lists the files.
#
#   record.sh PROGRAMS FOLDER     for example: record.sh ~/gossipd-0.9.0/bin 0.9.0
#
# Needs root, a loop device, e2fsprogs, curl, jq, iproute2, nftables, conntrack, iptables, busybox (static), docker-registry, Docker with its client,
# wireguard-tools, and without WireGuard in the kernel wireguard-go. Takes five minutes.
set -euo pipefail
if [ -z "${INSIDE:-}" ]; then
  # Volumes in memory get no record of their disk.
  disk=$(mktemp -d -p /var/tmp)
  trap 'rm -rf "$disk"' EXIT
  # All processes, and all other files, end with these namespaces.
  INSIDE=1 COLUMNS=100 unshare --net --mount --propagation private --pid --fork --kill-child --mount-proc \
    "$BASH" "$0" "$(realpath "$1")" "$(realpath "$2")" "$disk"
  exit
fi
PATH=$1:$PATH out=$2 disk=$3 run=/run records=$(dirname "$(realpath "$0")")
ip link set lo up
mount -t tmpfs none $run
rm -rf "${out:?}"/{state,agent,group,third,*.ndjson,*.json,*.txt}
mkdir -p "$out/state" "$out/group"
declare -A pid agent

# ---- helpers ---------------------------------------------------------------------------------------------------------
await() {
  for _ in {1..2400}; do if eval "$1" &>/dev/null; then return; fi; sleep 0.05; done
  echo "timeout: $1" >&2
  exit 1
}
ctl() { gossipctl --socket "$run/$1/socket" "${@:2}"; }
# get NODE PATH [OPTION...]: a request with these options of curl
get() { curl -sSN --unix-socket "$run/$1/socket" "${@:3}" "http://gossipd$2"; }
json=(-H 'content-type: application/json' -d)
# start NODE [OPTION...]
start() {
  mkdir -p "$run/$1"
  # A suspicion lasts until a busy machine has read of it.
  printf '[protocol]\ndown_retention_s = 2\nleft_retention_s = 2\nsuspect_timeout_ms = 3000\n' >"$run/$1/toml"
  gossipd run --config "$run/$1/toml" --state-dir "$run/$1/state" --socket "$run/$1/socket" --profile local \
    --hostname "swarm$1" --listen-addr "127.0.77.$1" "${@:2}" 2>>"$run/$1/log" &
  pid[$1]=$!
  await "get $1 /v1/self"
}
# store NODE FOLDER: copies the state directory of a node that has ended.
store() {
  cp -r "$run/$1/state" "$out/$2"
  rm "$out/$2/lock"
}
# request SOCKET FILE METHOD PATH [BODY]: appends the request and its answer to the file, and prints the answer. jq would round
# long numbers, so it does not write answers.
request() {
  local answer status
  answer=$(curl -sS -g --unix-socket "$1" -X "$3" ${5:+"${json[@]}" "$5"} -w '%{http_code}' "http://gossipd$4")
  status=${answer: -3} answer=${answer%???}
  answer=${answer%$'\n'}
  # The rest is the local engine's.
  if [ "$4" = /info ]; then answer=$(jq -c '{Swarm}' <<<"$answer"); fi
  printf '{"request":"%s","body":%s,"status":%s,"answer":%s}\n' "$3 ${4//\"/\\\"}" "${5:-null}" "$status" "$answer" >>"$out/$2"
  echo "$answer"
}
api() { request "$run/$1/socket" api.ndjson "${@:2}"; }
engine() { request "$run/docker/api" docker.ndjson "$@"; }
watch() { get "$1" '/v1/watch?heartbeat=1s' >>"$run/$1/watch" & await "grep synced $run/$1/watch"; }
# becomes NODE STATUS: waits for the next change of a node to this status.
becomes() {
  await "tail -n +$((lines + 1)) $run/1/watch | jq -en 'any(inputs; .new.hostname? == \"swarm$1\" and .new.status == \"$2\")'"
  lines=$(wc -l <$run/1/watch)
}
lines=0

# ---- help ------------------------------------------------------------------------------------------------------------
help() {
  printf '$ %s --help\n%s\n' "$*" "$("$@" --help)" >>"$out/help.txt"
  local commands
  commands=$("$@" --help | awk '/^Usage:/ {f = 1} /^Options:/ {f = 0} f && /^  [a-z]/ && $1 != "help" {print $1}')
  for command in $commands; do help "$@" "$command"; done
}
help gossipd
help gossipctl
help gossipctl-service

# ---- a cluster -------------------------------------------------------------------------------------------------------
start 1
start 2
start 3
api 1 GET /v1/self
api 1 GET /v1/members
api 1 POST /v1/cluster/init '{"cert_expiry": "175200h"}'
token=$(ctl 1 join-token -q worker)
watch 1
for node in 2 3; do
  api $node POST /v1/cluster/join "{\"token\": \"$token\", \"remotes\": [\"127.0.77.1\"]}"
  watch $node
done
until grep -q refuted $run/1/watch; do
  kill -STOP "${pid[3]}"
  becomes 3 suspect
  kill -CONT "${pid[3]}"
  becomes 3 ready
done
# Node 4 joins by its configuration file.
mkdir -p $run/4/services.d
echo "$token" >$run/4/token
echo '{"v1": {"region": "eu-1", "availability_zone": "eu-1a"}}' >$run/4/instance-data.json
cp "$out/services.toml" $run/4/services.d/
gossipd run --config "$out/gossipd.toml" 2>$run/4/log &
becomes 4 ready
await "ctl 4 endpoint ls --node self | grep dns-1"
# Nothing answers the two checks.
await "get 4 '/v1/endpoints?node=self' | jq -e '[.endpoints[].labels[\"gossipd.check.failure\"] | values] | length == 2'"
api 4 GET '/v1/endpoints?node=self'
api 4 GET /v1/members/self

# The causes of changes of members.
kill -9 "${pid[3]}"
becomes 3 down
start 3
becomes 3 ready
# The machine is installed again: a new node has its address.
kill -9 "${pid[3]}"
rm -r $run/3
start 3
new=$(api 3 POST /v1/cluster/join "{\"token\": \"$token\", \"remotes\": [\"127.0.77.2\"]}" | jq -r .node_id)
becomes 3 ready

# The last lines of the event stream.
watch 4
api 4 POST /v1/cluster/leave '{}'
becomes 4 left
watch 3
curl -sSN --unix-socket $run/3/socket http://gossipd/v1/watch >$run/slow &
slow=$!
await "grep synced $run/slow"
kill -STOP $slow
api 3 POST /v1/networks/bulk/attach '{}'
for round in 1 2 3; do
  jq -cn "{endpoints: [range(6000) | {task: \"t\(.)\", labels: {round: \"$round\"}}]}" |
    get 3 /v1/networks/bulk/endpoints -o /dev/null -X PUT "${json[@]}" @-
done
kill -CONT $slow
await "grep lagged $run/slow"
api 1 POST "/v1/members/$new/remove" '{"force": true, "reason": "sold"}'
await "tail -n 1 $run/3/watch | grep closed"

# ---- settings, networks, endpoints of nodes 1 and 2 ------------------------------------------------------------------
api 1 POST /v1/members/swarm2/update \
  '{"labels_add": {"disk": "ssd", "gone": ""}, "availability": "drain", "reason": "kernel update", "deadline": "10m", "wait": "5s"}'
api 1 POST /v1/members/swarm2/update '{"labels_rm": ["gone"], "role": "manager"}'
await "ctl 2 join-token worker"
api 1 POST /v1/members/swarm2/update '{"role": "worker"}'
api 1 PUT /v1/registers/example '{"value": "web=3", "if_version": 0, "reason": "deploy"}'
api 1 PUT /v1/registers/deleted '{"value": "x"}'
api 1 PUT /v1/registers/deleted '{"value": null}'
api 1 POST /v1/registers '{"registers": [{"name": "release", "value": "v8", "if_version": 0, "reason": "deploy"}, {"name": "canary", "value": null}], "wait": "5s"}'
api 1 PUT /v1/self/metadata '{"metadata": {"rack": "7"}}'
api 1 POST /v1/join-tokens/worker/rotate '{"max_uses": 5, "expires": "175200h"}'
for node in 1 2; do api $node POST /v1/networks/blue/attach "{\"mac\": \"02:42:0a:00:09:0$node\", \"wait\": \"5s\"}"; done
# endpoint NODE SERVICE: one with every field
endpoint() {
  api "$1" POST /v1/networks/blue/endpoints "$(jq -cn --arg name "$2" '{wait: "5s", set: [{
    service: {id: "s1", $name, vip_v4: "10.0.9.2", vip_v6: "fd00:9::2"}, task: "\($name).1", addresses: ["10.0.9.5/24"],
    mac: "02:42:0a:00:09:05", ports: [{protocol: "udp", published: 8080, target: 80, mode: "host"}],
    aliases: ["www"], task_aliases: ["first"], labels: {tier: "front", "gossipd.prefer": "node", "gossipd.weight": "3"}}]}')"
}
endpoint 1 shop
endpoint 2 other
api 2 POST /v1/endpoints/other.1/remove
endpoint 2 db
# Each node has one address before the other node. So for one of the addresses, only its claim tells the owner, whatever the ids are.
for node in 1 2; do api $node POST /v1/networks/claimed/attach '{"wait": "5s"}'; done
claim() { api "$1" POST /v1/networks/claimed/endpoints "{\"wait\": \"5s\", \"set\": [{\"task\": \"$2\", \"addresses\": [\"$3/24\"]}]}"; }
claim 1 first.1 10.0.8.1
claim 2 first.2 10.0.8.2
claim 2 later.2 10.0.8.1
claim 1 later.1 10.0.8.2
for action in fail pass 'fail?reason=full' pass disable enable; do api 1 POST "/v1/endpoints/shop.1/$action"; done
get 1 /v1/lease "${json[@]}" '{"network": "blue", "endpoints": [{"task": "leased"}], "grace": "1s"}' >"$out/lease.ndjson" &
get 1 /v1/leader "${json[@]}" '{"term": 7}' >$run/leader &
await "ctl 2 members | grep Leader"
await "grep heartbeat $out/lease.ndjson && grep heartbeat $run/leader"
api 1 PUT /v1/networks/blue/endpoints '{"endpoints": [{"task": "leased"}, {"task": "shop.1", "addresses": ["10.0.9.5/24"]}]}'
get 1 /v1/leader --max-time 1 "${json[@]}" '{"term": 8}' || true
await "grep superseded $run/leader"
cp $run/leader "$out/leader.ndjson"
await "ctl 1 ca --format json | jq -e '.change == null'"

# ---- services --------------------------------------------------------------------------------------------------------
mkdir $run/docker $run/image
echo '{}' >$run/docker/config
dockerd --data-root $run/docker/root --exec-root $run/docker/exec --config-file $run/docker/config --pidfile $run/docker/pid \
  -H unix://$run/docker/socket &>$run/docker/log &
await "docker -H unix://$run/docker/socket version"
cp "$(command -v busybox)" $run/image
tar -C $run/image -c . | docker -H unix://$run/docker/socket import - busybox
gossipctl-service --socket $run/1/socket agent --docker $run/docker/socket --docker-api $run/docker/api --state-dir $run/state \
  --metrics-listen 127.0.77.1:9947 &>$run/agent &
swarm() { docker -H unix://$run/docker/api "$@"; }
await "swarm node ls && ctl 1 endpoint ls --network ingress | grep worker"
swarm network create --driver overlay front
echo hello | swarm config create --label kind=text greeting -
# Data that `uniq -c` stores in one line. The list of configs below has it in full, so it asks for another one.
head -c 900000 < <(yes 'a line of a large config') | swarm config create large -
printf secret | swarm secret create --label kind=password password -
swarm service create --quiet --name web --replicas 2 --publish 8080:80 --config greeting --network front --env A=1 --label tier=front \
  --mount type=volume,source=data,target=/data --constraint node.role==manager busybox /busybox httpd -f -p 80
swarm service update --quiet --env-add A=2 --update-delay 1s web
swarm service create --detach --name failing --mode global --restart-max-attempts 1 --restart-delay 1s busybox /busybox false
swarm service create --detach --name once --restart-condition none busybox /busybox sleep 1
await "test \$(swarm service ps failing | grep -c Failed) = 2"
await "swarm service ps once | grep Complete"
# A login at a registry, for the tasks.
cat >$run/registry.yml <<end
version: 0.1
storage: {filesystem: {rootdirectory: $run/registry}}
http: {addr: '127.0.0.1:5000'}
auth: {htpasswd: {realm: test, path: $run/passwords}}
end
# The password of ann is 'secret'.
# shellcheck disable=SC2016
echo 'ann:$2y$05$abcdefghijklmnopqrstuuOQiyCxlgf/oeuTqixKmWdcYUh4Hjl0a' >$run/passwords
docker-registry serve $run/registry.yml &>$run/registry.log &
export DOCKER_CONFIG=$run/login
await "printf secret | docker -H unix://$run/docker/socket login --username ann --password-stdin 127.0.0.1:5000"
docker -H unix://$run/docker/socket tag busybox 127.0.0.1:5000/private
docker -H unix://$run/docker/socket push --quiet 127.0.0.1:5000/private
docker -H unix://$run/docker/socket rmi 127.0.0.1:5000/private
swarm service create --quiet --name private --with-registry-auth --config large --secret source=password,target=pw,mode=0400 \
  127.0.0.1:5000/private /busybox sleep 10000
# A stack.
mkdir $run/stack
echo '{{.Service.Name}} on {{.Node.Hostname}}' >$run/stack/page
echo token >$run/stack/token
cat >$run/stack/stack.yaml <<end
version: '3.8'
services:
  web:
    image: busybox
    command: /busybox httpd -f -p 80 -h /site
    environment: {TASK: '{{.Task.Name}}'}
    ports: ['8081:80']
    networks: {back: {aliases: [site]}}
    volumes: ['data:/data']
    configs: [{source: page, target: /site/index.html}]
    secrets: [token]
    deploy: {replicas: 2, update_config: {order: stop-first}, resources: {limits: {memory: 64M}}}
  job:
    image: busybox
    command: /busybox true
    deploy: {restart_policy: {condition: on-failure}}
configs: {page: {file: page, template_driver: golang}}
secrets: {token: {file: token}}
networks: {back: {}}
volumes: {data: {}}
end
swarm stack deploy --detach --compose-file $run/stack/stack.yaml shop
await "test \$(swarm service ps --filter desired-state=running shop_web | grep -c Running) = 2"
await "swarm service ps shop_job | grep Complete"
# A database with a named volume and no constraint, in an internal and an encrypted network. It has a virtual address, and its client has none.
swarm network create --driver overlay --internal inner
swarm network create --driver overlay --opt encrypted --attachable sealed
swarm service create --quiet --name store --network inner --network sealed --mount type=volume,source=rows,target=/rows \
  busybox /busybox httpd -f -p 80
swarm service create --quiet --name reader --network inner --endpoint-mode dnsrr busybox /busybox sleep 10000
await "get 1 /v1/specs | grep vips/"
# A job that is done. Its completions are in a register.
swarm service create --quiet --name batch --mode replicated-job --replicas 3 --max-concurrent 2 busybox /busybox true
await "swarm service ls | grep '3/3 completed' && get 1 /v1/specs | grep jobs/"
# Updates whose program fails. The first is paused, the second is rolled back, and the third fails in a further attempt, too.
for service in paused:pause reverted:rollback retried:pause; do
  swarm service create --quiet --name "${service%:*}" --update-failure-action "${service#*:}" --restart-max-attempts 1 --restart-delay 1s \
    --stop-grace-period 1s busybox /busybox sleep 10000
  swarm service update --detach --args '/busybox false' "${service%:*}"
done
await "swarm service inspect --format '{{.UpdateStatus.State}}' paused | grep -x paused && test \$(swarm service ps paused | grep -c Failed) = 2"
await "swarm service inspect --format '{{.UpdateStatus.State}}' reverted | grep -x rollback_completed"
await "swarm service inspect --format '{{.UpdateStatus.State}}' retried | grep -x paused && test \$(swarm service ps retried | grep -c Failed) = 2"
swarm service update --detach retried
await "swarm service inspect --format '{{.UpdateStatus.State}}' retried | grep -x paused && test \$(swarm service ps retried | grep -c Failed) = 4"
await "get 1 /v1/status/services | grep paused | grep rolled-back"
# A config within a mount. Its task has a file of its own in the state directory of the agent.
swarm service create --quiet --name site --mount type=volume,source=site,target=/site --config source=greeting,target=/site/greeting \
  busybox /busybox sleep 10000
# A port of its node, which the record of the task has.
swarm service create --quiet --name direct --publish mode=host,published=8443,target=80 busybox /busybox httpd -f -p 80
# A port that has moved to another service. The update that removes it has no image, so the old task still publishes it.
swarm service create --quiet --name former --publish 8082:80 busybox /busybox httpd -f -p 80
swarm service update --detach --no-resolve-image --publish-rm 80 --image 127.0.0.1:5000/absent former
swarm service create --quiet --name taker --publish 8082:80 busybox /busybox httpd -f -p 80
await "grep 8082 $run/state/ports.json"
for path in /nodes /nodes/self /info /swarm /services /services/web '/services/web?insertDefaults=true' '/services?filters={"name":["web"]}' \
  /tasks '/tasks?filters={"service":{"web":true}}' '/configs?filters={"name":["greeting"]}' /configs/greeting /networks/front \
  /networks/inner /networks/sealed /services/store /services/batch '/services?status=true&filters={"name":["batch"]}' \
  /services/paused /services/reverted /services/retried /services/site /services/direct /secrets /secrets/password /services/none; do
  engine GET "$path"
done
engine POST /services/create '{"Name": "web"}'

# ---- answers ---------------------------------------------------------------------------------------------------------
for path in self status health members members/swarm2 specs registers/example networks networks/blue networks/blue/seen endpoints \
  endpoints/shop.1 join-tokens join-tokens/worker ca discovery/prometheus 'discovery/prometheus?service=web' members/none \
  'members?status=lost' 'endpoints?service=shop&near=true' cluster/settings status/services \
  status/profile status/volumes 'endpoints?service=shop&last_resort=true' applied networks/claimed; do
  api 1 GET "/v1/$path"
done
api 1 POST /v1/doctor '{}'
get 1 /metrics >"$out/metrics.txt"
curl -fsS --noproxy '*' http://127.0.77.1:9947/metrics >"$out/agent-metrics.txt"
get 1 /v1/history >"$out/history.ndjson"
# Without descriptions, which a field could be called, too.
get 1 /openapi.json |
  jq -c 'walk(if type == "object" then with_entries(select(.key != "description" or (.value | type) != "string")) else . end)' \
    >"$out/openapi.json"
cd "$out"
output() { printf '$ %s\n%s\n' "$*" "$(GOSSIPD_SOCKET=$run/${asked:-1}/socket "$@")" >>output.txt; }
for format in table json; do
  output gossipctl members --format $format
  output gossipctl endpoint ls --network blue --format $format
  output gossipctl network ls --format $format
  output gossipctl doctor --format $format
done
output gossipctl members --wide
output gossipctl members --quiet
output gossipctl endpoint ls --network blue --quiet
output gossipctl status --format json
output gossipctl ca --format json
output gossipctl version --format json
output gossipctl register get example
output gossipctl register ls
output gossipctl node inspect swarm2
output gossipctl network inspect blue
output gossipctl endpoint inspect shop.1
for template in hosts nginx haproxy prometheus every-variable.j2; do output gossipctl render --once --output - --template $template; done
output gossipctl-service ls
output gossipctl-service ps web
output gossipctl-service inspect web
output gossipctl-service inspect --pretty web
output gossipctl-service ps batch
output gossipctl-service inspect --pretty batch
output gossipctl-service ps paused
output gossipctl-service ps reverted
output gossipctl-service ps retried

# ---- stored state ----------------------------------------------------------------------------------------------------
await "grep 127.0.77.2 $run/1/state/contacts.json && grep 127.0.77.1 $run/2/state/contacts.json"
get 1 /v1/watch --max-time 1 >$run/snapshot || true
kill -9 "${pid[1]}"
kill "${pid[2]}"
await "grep shutdown $run/2/watch"
wait "${pid[2]}"
for node in 1 2; do store $node state/$node; done
cp -r $run/state agent
# All versions share one record of the large config. A version that stores it in another way stops here.
large=agent/configs/d6fa31be955383319dfdb3536917579381801b2f2ce5510b04b1a63c9dbf2c5a
uniq -c $large | cmp - "$records/large-config.uniq"
rm $large
# One line of each kind.
cat $run/*/watch $run/slow $run/snapshot >$run/lines
jq -c '[.type, .topic, .cause, .reason, .old == null, ((.new // .value // {}) | .status, .state, .field,
  (.labels["gossipd.task"]? // "{}" | fromjson | .state))]' $run/lines | paste - $run/lines | sort -s -u -t $'\t' -k 1,1 | cut -f 2- >watch.ndjson

# ---- a node whose interface has got another address ------------------------------------------------------------------
ip link add moving up type veth peer name moving-peer
ip link set moving-peer up
on_address() {
  ip address flush moving
  ip address add "$1/24" dev moving
  gossipd run --config /dev/null --state-dir $run/8/state --socket $run/8/socket --hostname swarm8 2>>$run/8/log &
  pid[8]=$!
  await "get 8 /v1/self"
}
mkdir $run/8
on_address 10.77.0.1
ctl 8 init --advertise-addr moving --cert-expiry 175200h
kill "${pid[8]}"
wait "${pid[8]}"
on_address 10.77.0.2
await "grep former_addresses $run/8/state/cluster.json"
kill "${pid[8]}"
wait "${pid[8]}"
store 8 state/moved

# ---- a second cluster: a founder, volumes on two machines, autolock --------------------------------------------------
cd group
group=$run/group
mkdir $group
mount --bind "$disk" $group
gossipctl prepare --cert-expiry 175200h .
found() { start 5 --seed 127.0.77.5 --seed 127.0.77.7 --token-file "$out/group/founder-token"; }
join() { ctl 6 join --token "$(cat worker-token)" 127.0.77.5; }
local_engine() { docker -H "unix://$group/$1/socket" "${@:2}"; }
manager() { docker -H unix://$group/5/api "$@"; }
volumes() { gossipctl-service --socket $run/5/socket volume "$@"; }
# machine NODE: an engine and an agent, with a network and a /run of their own
machine() {
  local dir=$group/$1
  mkdir "$dir"
  # shellcheck disable=SC2016
  unshare --net --mount bash -ec '
    exec 3<"$1" 4<"$2"
    mount -t tmpfs none /run
    mkdir -p "$1" "$2"
    mount --no-canonicalize --bind /proc/self/fd/3 "$1"
    mount --no-canonicalize --bind /proc/self/fd/4 "$2"
    ip link set lo up
    echo {} >"$1/config"
    dockerd --data-root "$1/root" --config-file "$1/config" -H "unix://$1/socket" &
    until docker -H "unix://$1/socket" version; do sleep 0.1; done
    exec gossipctl-service --socket "$2/socket" agent --docker "$1/socket" --docker-api "$1/api" --state-dir "$1/state"
  ' machine "$dir" "$run/$1" &>"$dir/log" &
  agent[$1]=$!
  await "docker -H unix://$dir/api version"
  # gossipd calls the agent at this socket.
  await "ls /proc/${agent[$1]}/root/run/gossipd-services/*.sock"
  ln -s "/proc/${agent[$1]}"/root/run/gossipd-services/*.sock /run/gossipd-services/
  tar -C $run/image -c . | local_engine "$1" import - busybox
}
mkdir -p services.d $run/5
printf '[[service]]\nname = "held"\nport = 8080\n' >services.d/held.toml
cp -r services.d $run/5
found
await "ctl 5 join-token worker"
await "ctl 5 endpoint disable held"
start 6
join
machine 5
machine 6
# service NAME NODE OPTION...
service() { manager service create --quiet --name "$1" --constraint "node.hostname==swarm$2" --stop-grace-period 1s "${@:3}" busybox /busybox sleep 10000; }
await "printf secret | manager secret create password -"
service near 5 --mount source=rows,target=/rows --secret password
service reader 5 --mount source=static,target=/static,readonly
# A volume on a disk of its own. The disk ends with the mounts of its machine.
truncate -s 32M $group/5/disk.img
uuid=0b8f3c52-6d1e-4a79-9c40-5e2a7d913f68
mkfs.ext4 -q -U $uuid $group/5/disk.img
echo $uuid >disk-uuid.txt
mkdir $group/5/disk
nsenter --mount --target "${agent[5]}" sh -ec \
  "cd $group/5; mount -o loop disk.img disk; mkdir disk/data; echo row >disk/data/row; stat -f -c %i disk" >disk.txt
local_engine 5 volume create -o type=none -o o=bind -o device=$group/5/disk/data disk
await "volumes ls | grep '^disk '"
service own 5 --mount source=disk,target=/data
await "grep $(cat disk.txt) $group/5/state/volumes.json && grep $uuid $group/5/state/volumes.json"
# Machine 6 has had another id, and is down at the end.
local_engine 6 volume create spare
await "volumes ls | grep spare"
ctl 6 leave
join
service far 6 --mount source=files,target=/files
await "volumes ls | grep 'files .* far.1'"
volumes forget --node swarm6 spare
# fill NODE VOLUME
fill() {
  local_engine "$1" run --rm --network none --volume "$2:/data" busybox /busybox sh -c "echo row of $1 >/data/row"
  await "volumes ls | grep -E '^$2 +swarm$1 '"
}
# database NAME NODE: a service without a constraint, which starts on the volume of its name there
database() {
  fill "$2" "$1"
  manager service create --quiet --name "$1" --mount "source=$1,target=/data" --stop-grace-period 1s busybox /busybox sleep 10000
}
database moved 6
volumes move --from swarm6 --to swarm5 moved
cp -r $group/5/root/volumes/moved moved
database chosen 6
fill 5 chosen
volumes use --stop --node swarm5 chosen
await "local_engine 5 ps | grep chosen.1"
# The target cannot replace an immutable folder, so this move fails after the seal.
database sealed 5
target=$(local_engine 6 volume inspect --format '{{.Mountpoint}}' "$(local_engine 6 volume create sealed)")
chattr +i "$target"
volumes move --from swarm5 --to swarm6 sealed || true
chattr -i "$target"
await "get 5 /v1/status | grep 'both copies are sealed'"
manager service create --detach --name once --constraint node.hostname==swarm6 --restart-condition none busybox /busybox sleep 1
await "grep -e -c $group/5/state/past.json && get 5 /v1/specs | grep ' -c'"
await "grep far $group/5/state/volumes.json"
# Outages: a service that is gone, and a service whose only endpoint is on the node that fails. A notifier sends alerts for both.
ctl 5 endpoint add queue --port 5672
ctl 6 endpoint add ledger --port 5432
await "get 5 /v1/status/services | jq -e '[.registered[] | select(.state == \"ready\") | .name] == [\"ledger\", \"queue\"]'"
gossipctl --socket $run/5/socket notify --for 1s ops -- sh -c 'cat >>notify.ndjson' 2>$run/5/notifier &
notifier=$!
get 5 /v1/endpoints/queue/remove -X POST
kill -9 "${pid[6]}"
await "get 5 /v1/endpoints | grep absent"
await "manager service ps --no-trunc far | grep waits"
await "grep ledger $run/5/state/outages.json && grep queue $run/5/state/outages.json"
await "grep service-gone notify.ndjson && grep node-down notify.ndjson && grep ledger notify.ndjson"
await "get 5 /v1/endpoints/notify.ops | jq -e '.labels[\"notify.post\"] | fromjson | .messages > 0 and (.is_sending | not)'"
group_api() { request $run/5/socket group/api.ndjson GET "/v1/$1"; }
for path in self members specs networks endpoints ca join-tokens cluster/founder-token status/volumes status/services \
  endpoints/notify.ops; do
  group_api $path
done
kill $notifier
asked=5 output gossipctl-service volume ls
kill "${pid[5]}"
wait "${pid[5]}"
store 5 group/founder
found
await "ctl 5 update --autolock"
await "test -e $group/5/state/sealed-key -a ! -e $group/5/state/key"
for path in cluster/settings cluster/unlock-key self/data-key; do group_api $path; done
kill -9 "${pid[5]}"
store 5 group/locked
cp -r $group/5/state agent

# ---- a third cluster: folders, a fenced writer, a watched port, a note, the proof of a deletion ----------------------
mkdir ../third
for node in 9 10 11; do start $node; done
ctl 9 init --cert-expiry 175200h
# A writer is fenced only if the other nodes are a majority.
for node in 10 11; do ctl $node join --token "$(ctl 9 join-token -q worker)" 127.0.77.9; done
get 9 /v1/registers/deleted -X PUT "${json[@]}" '{"value": "x"}'
get 9 /v1/registers/deleted -X PUT "${json[@]}" '{"value": null}'
machine 9
machine 10
ctl 9 node update --wait --availability pause swarm10
for kind in local shared; do
  mkdir $group/9/$kind
  echo row >$group/9/$kind/row
  docker -H unix://$group/9/api service create --quiet --name $kind --mount type=bind,source=$group/9/$kind,target=/data \
    --label "$([ $kind = shared ] && echo gossipd.volumes || echo kind)=$kind" busybox /busybox sleep 10000
done
ctl 9 node update --wait --availability active swarm10
await "grep shared $group/9/state/fence.json && grep 9/local $group/9/state/volumes.json"
busybox httpd -f -p 127.0.77.9:8009 &
ctl 9 endpoint add resting --port 8009 --check none
ctl 9 endpoint disable --all --detach
ctl 9 endpoint add watched --port 8009
await "grep 8009 $run/9/state/listened.json"
await "get 9 /v1/endpoints | grep gossipd.maintenance"
# No answer tells that a deletion is collected. It takes two comparisons with the other nodes.
sleep 30
cp -r $group/9/state ../third/agent
kill -9 "${pid[9]}"
store 9 third/manager
