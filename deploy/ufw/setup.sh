#!/bin/sh
# Configures ufw for gossipd. `--undo` reverts exactly the changes of this script. See --help.
set -eu
export LC_ALL=C

applications=/etc/ufw/applications.d
# Log of changes, oldest first, one per line. `--undo` reverts them in reverse order.
state=/etc/ufw/gossipd.state
here=$(cd -- "$(dirname -- "$0")" && pwd)

usage() {
  cat <<'END'
Usage: setup.sh --interface IFACE [OPTIONS]
       setup.sh --undo [--dry-run]

Configures ufw to deny all incoming traffic except SSH (rate-limited) and, on one interface, port 7946 (TCP and UDP) for
gossipd. Applies to IPv4 and IPv6. Prints each change. A second run changes nothing. Names the ports that programs of
this machine listen on, and that it closes.

Options:
  --interface IFACE    the private interface, such as eth1
  --overlay            also allow 4789/udp (the tunnels of the services agent, encrypted or not)
  --encrypted          also allow ESP (encrypted overlay networks of Docker Swarm)
  --keep-ports         keep the listening ports open
  --close-ports        close them without a warning
  --list-ports         only print the ufw commands that would keep them open; needs no ufw
  --close-docker-tcp   delete rules that open Docker's ports 2375 and 2376 to all addresses
  --public             accept an interface that holds the default route
  --dry-run            print the changes without making them
  --undo               revert the changes of earlier runs, and nothing else
  -h, --help           print this

Exit codes: 0 done or nothing to do, 1 refused or failed, 2 wrong usage
END
}

say() { printf '%s\n' "$*"; }
fail() { printf 'Error: %s\n' "$*" >&2; exit 1; }
has() { command -v "$1" >/dev/null 2>&1; }
misuse() { printf 'Error: %s; see --help\n' "$*" >&2; exit 2; }

interface='' overlay='' encrypted='' close_docker='' public='' dry_run='' undo='' ports=''
while [ $# -gt 0 ]; do
  case $1 in
    --interface)
      [ $# -ge 2 ] || misuse "--interface needs a name"
      interface=$2
      shift
      ;;
    --interface=*) interface=${1#*=} ;;
    --overlay) overlay=yes ;;
    --encrypted) encrypted=yes ;;
    --close-docker-tcp) close_docker=yes ;;
    --keep-ports | --close-ports | --list-ports)
      [ "${ports:-$1}" = "$1" ] || misuse "$ports and $1 exclude each other"
      ports=$1
      ;;
    --public) public=yes ;;
    --dry-run) dry_run=yes ;;
    --undo) undo=yes ;;
    -h | --help) usage; exit 0 ;;
    *) misuse "unknown argument '$1'" ;;
  esac
  shift
done

# ---- current state ---------------------------------------------------------------------------------------------------

# The rules as arguments of ufw, one per line, in order. A rule for both IPv4 and IPv6 appears once.
rules() { ufw show added | sed -n 's/^ufw //p'; }
is_rule() { rules | sed "s/ comment '.*//" | grep -qxF -- "$1"; }
is_active() { has ufw && ufw status | grep -q '^Status: active'; }
incoming() { sed -n 's/^DEFAULT_INPUT_POLICY="*\([A-Z]*\)"*.*/\1/p' /etc/default/ufw | tail -n 1; }
denies_incoming() { is_active && [ "$(incoming)" != ACCEPT ]; }
remember() { [ -n "$dry_run" ] || printf '%s\n' "$*" >>"$state"; }

# The sockets on which this machine serves others: "listener PROTOCOL PORT ADDRESS DEVICE PROGRAM". "any" stands for all.
listeners() {
  sockets=$(ss -Htulnp) || say "Warning: 'ss' fails, so the listening ports are unknown, and close unless ufw has a rule for them" >&2
  say "$sockets" | awk -v ssh=" 22 $(ssh_ports | tr '\n' ' ')" -v close_docker="$close_docker" '
    NF < 6 { next }
    {
      port = address = $5
      sub(/.*:/, "", port)
      sub(/:[0-9]+$/, "", address)
      gsub(/\[|\]/, "", address)
      device = split(address, part, "%") > 1 ? part[2] : "any"
      address = part[1] ~ /^(\*|::|0\.0\.0\.0|fe80:.*)$/ ? "any" : part[1]
      sub(/^::ffff:/, "", address)
      program = split($0, part, "\"") > 1 ? part[2] : "kernel"
      gsub(/[^A-Za-z0-9_.-]/, "_", program)
      port += 0
    }
    address ~ /^(127\.|::1$)/ || device == "lo" { next }
    $1 == "tcp" && index(ssh, " " port " ") { next }
    # gossipd and its tunnels; LLMNR, mDNS, and clients of DHCP.
    port == 7946 || port == 5355 || $1 == "udp" && port ~ /^(478[89]|479[01]|5353|68|546)$/ { next }
    # Clients of NTP and DNS. A high port alone is no sign of a client: WireGuard serves on 51820. chronyd has 123 only as a server.
    $1 == "udp" && port == 123 && program != "chronyd" { next }
    $1 == "udp" && port > 1023 && program ~ /^(systemd-(timesyn|resolve)|chronyd|ntpd|dhclient|dhcpcd|avahi-daemon|dnsmasq|unbound|named)$/ { next }
    # Published ports of Docker bypass ufw. Its API and its metrics do not.
    program == "docker-proxy" || program == "dockerd" && port !~ /^(237[567]|9323)$/ { next }
    close_docker && port ~ /^237[56]$/ { next }
    { print "listener", $1, port, address, device, program }' | sort -u -k 3,3n -k 2,2 -k 4,5
}

# For each listener that would close, the command that keeps it open: "ufw allow 80/tcp   # nginx".
closing_ports() {
  if denies_incoming; then return; fi
  {
    ! is_active || echo active
    ip -o address show | awk '{ sub("/.*", "", $4); print "address", $4, $2 }'
    # Here ufw has its rules with the ports of applications: "ACTION PROTOCOL PORTS TO SOURCE_PORTS FROM [APP APP] DIRECTION".
    cat /etc/ufw/user*.rules /var/lib/ufw/user*.rules 2>/dev/null | sed -n 's/ comment=.*//; s/^### tuple ###/rule/p'
    listeners
  } | awk '
    function has_port(ports, port,    part, end, i) {
      for (i = split(ports, part, ","); i > 0; i--) {
        if (split(part[i], end, ":") == 1) end[2] = end[1]
        if (end[1] + 0 <= port && port <= end[2] + 0) return 1
      }
      return ports == "any"
    }
    $1 == "active" { is_active = 1 }
    $1 == "address" { device_of[$2] = $3 }
    $1 == "rule" && $2 !~ /^route/ && $6 == "any" { rules[++count] = $0 }
    $1 == "listener" {
      all = $4 ~ /:/ ? "::/0" : "0.0.0.0/0"
      direction = $5 == "any" ? "in" : "in_" $5
      verb = "allow"
      # The first rule for all clients of the listener decides.
      for (i = 1; i <= count; i++) {
        last = split(rules[i], rule, " ")
        if (rule[3] != "any" && rule[3] != $2 || !has_port(rule[4], $3 + 0)) continue
        if (rule[7] != all || rule[5] != all && rule[5] != $4) continue
        if (rule[last] != "in" && rule[last] != direction && rule[last] != "in_" device_of[$4]) continue
        if (rule[2] ~ /^(allow|limit)/ || is_active) next
        # A denial that is not in force yet. ufw replaces a rule that differs in its action only.
        if (rule[3] != $2 || rule[4] != $3 || rule[5] != ($4 == "any" ? all : $4) || rule[8] != direction) verb = "prepend allow"
        break
      }
      target = $4 $5 == "anyany" ? $3 "/" $2 : ($5 == "any" ? "" : "in on " $5 " ") "to " $4 " port " $3 " proto " $2
      print "ufw " verb " " target "   # " $6
    }'
}

# The ports of Docker's API that a rule opens to all addresses.
open_docker_ports() { rules | sed -nE "s/ comment '.*//; s#^allow (237[56](/tcp)?|2375[:,]2376/tcp)\$#\\1#p"; }

# ---- changes ---------------------------------------------------------------------------------------------------------

changes=0
run() {
  changes=$((changes + 1))
  if [ -n "$dry_run" ]; then
    say "would run: $*"
    return 0
  fi
  say "$*"
  output=$("$@" 2>&1) || fail "$* failed: $output"
}

# Runs a ufw command that changes rules. Logs the removed rules with their positions, and the added rules.
change() {
  before=$(rules)
  run "$@"
  [ -z "$dry_run" ] || return 0
  after=$(rules)
  place=0
  printf '%s\n' "$before" | while IFS= read -r rule; do
    place=$((place + 1))
    [ -n "$rule" ] || continue
    printf '%s\n' "$after" | grep -qxF -- "$rule" || remember "- $place $rule"
  done
  printf '%s\n' "$after" | while IFS= read -r rule; do
    [ -n "$rule" ] || continue
    printf '%s\n' "$before" | grep -qxF -- "$rule" || remember "+ $rule"
  done
}

install_profile() {
  [ ! -e "$applications/$1" ] || return 0
  [ -f "$here/$1" ] || fail "there is no application profile $1 in $applications, nor beside this script"
  run cp -- "$here/$1" "$applications/$1"
  remember "profile $1"
}

allow_application() {
  is_rule "allow in on $interface to any app $1" || change ufw allow in on "$interface" to any app "$1"
}

# SSH comes first, so that a remote operator stays connected.
limit_ssh() {
  for port in 22 22/tcp OpenSSH; do
    ! is_rule "allow $port" || change ufw limit "$port"
  done
  # If the operator has any other rule for SSH, keep it and add none.
  [ -n "$(rules_for_ssh 22)" ] || change ufw limit 22
  # Only rules that are not in force yet can shut out the operator who runs this script.
  if denies_incoming; then return; fi
  connection=$(ssh_connection)
  for port in $(ssh_ports | grep -vx 22); do
    [ -n "$(rules_for_ssh "$port")" ] || change ufw limit "$port/tcp"
  done
  [ -z "$connection" ] || admit_client "${connection%% *}" "${connection##* }"
}

# With socket activation, only systemd listens until the first login. Until then 'sshd -T' may lack /run/sshd, which -G does not need.
ssh_ports() {
  {
    ss -Htlnp | awk '/"sshd"/ { print $4 }'
    { sshd -T || sshd -G; } | awk '
      $1 == "port" { ports = ports $2 "\n" }
      $1 == "listenaddress" { addresses = addresses $2 "\n" }
      END { printf "%s", addresses ? addresses : ports }'
    for unit in ssh.socket sshd.socket; do
      systemctl show --property=Listen "$unit" | sed -n 's/^Listen=\(.*\) (Stream)$/\1/p'
    done
    ssh_connection | cut -d ' ' -f 4
  } 2>/dev/null | grep -vE '^(127\.|\[::1\]|vsock:)' | sed 's/.*:\([0-9]*\).*/\1/' | grep -xE '[0-9]+' | sort -nu
}

# The SSH_CONNECTION of this process or of an ancestor: sudo drops the variable.
ssh_connection() {
  pid=$$
  while [ "${pid:-0}" -gt 0 ]; do
    tr '\0' '\n' 2>/dev/null <"/proc/$pid/environ" | sed -n 's/^SSH_CONNECTION=//p' | grep . && return
    pid=$(sed -n 's/^PPid:[[:space:]]*//p' "/proc/$pid/status" 2>/dev/null) || pid=0
  done
}

rules_for_ssh() {
  names="$1|$1/tcp"
  [ "$1" != 22 ] || names="$names|OpenSSH"
  rules | grep -E "^[a-z]+ (in )?($names)( |\$)|(port|app) ($names)( |\$)" | grep -v 'proto udp' || true
}

# ADDRESS PORT. In a dry run, the rule that opens the port is missing.
admit_client() {
  first=$(rules_for_ssh "$2" | head -n 1)
  [ -z "$first" ] || printf '%s\n' "$first" | grep -Eq "^(allow|limit) ((in )?[^ ]+( comment .*)?\$|from $1 to any )" ||
    change ufw prepend allow from "$1" to any port "$2" proto tcp
}

close_docker_tcp() {
  for port in $(open_docker_ports); do change ufw --force delete allow "$port"; done
}

name_docker_ports() {
  open=$(open_docker_ports | paste -sd ' ' -)
  [ -z "$open" ] || say "note: ufw keeps Docker's ports $open open to all addresses; --close-docker-tcp closes them"
}

keep_or_name_ports() {
  closing=$(closing_ports)
  [ -n "$closing" ] || return 0
  if [ "$ports" != --keep-ports ]; then
    say "Warning: the firewall closes ports that this machine serves. These commands open them:" >&2
    say "$closing" | sed 's/^/    /' >&2
    return
  fi
  while IFS= read -r line; do
    # shellcheck disable=SC2086
    change ${line%%#*}
  done <<END
$closing
END
}

deny_incoming() {
  case $(incoming) in
    DROP) return ;;
    ACCEPT) was=allow ;;
    REJECT) was=reject ;;
    *) fail "/etc/default/ufw has no DEFAULT_INPUT_POLICY that this script knows" ;;
  esac
  run ufw default deny incoming
  remember "incoming $was"
}

switch_on() {
  if is_active; then
    return
  fi
  run ufw --force enable
  remember enabled
}

check_interface() {
  case $interface in
    '') misuse "--interface is missing" ;;
    -* | *[!A-Za-z0-9_.-]* | lo) fail "'$interface' cannot be the private interface" ;;
  esac
  ip link show dev "$interface" >/dev/null 2>&1 || fail "there is no interface $interface on this machine: it has $(
    ip -o link show | sed 's/^[0-9]*: \([^:@]*\).*/\1/' | grep -vx lo | tr '\n' ' '
  )"
  routes=$(ip -4 route show default dev "$interface"; ip -6 route show default dev "$interface" 2>/dev/null)
  if [ -n "$routes" ] && [ -z "$public" ]; then
    fail "$interface holds the default route, so it is the public interface; --public if you want gossipd there"
  fi
}

# With a rule that opens 7946 on all interfaces, the rule for a single interface would have no effect.
check_rules() {
  open_rule=$(rules | awk '
    $1 != "allow" && $1 != "limit" { next }
    {
      ports = $2 == "in" ? $3 : $2
      sub("/.*", "", ports)
      found = ports == "gossipd"
      count = split(ports, part, ",")
      for (i = 1; i <= count; i++) {
        if (split(part[i], end, ":") == 1) end[2] = end[1]
        if (end[1] + 0 <= 7946 && end[2] + 0 >= 7946) found = 1
      }
      if (found) { print; exit }
    }')
  [ -z "$open_rule" ] || fail "'ufw $open_rule' opens 7946 on every interface; remove it first: ufw delete $open_rule"
}

set_up() {
  check_interface
  check_rules
  [ "$ports" = --close-ports ] || keep_or_name_ports
  install_profile gossipd
  limit_ssh
  [ -z "$close_docker" ] || close_docker_tcp
  allow_application gossipd
  if [ -n "$overlay" ]; then
    install_profile gossipd-overlay
    allow_application gossipd-overlay
  fi
  if [ -n "$encrypted" ] && ! is_rule "allow in on $interface proto esp"; then
    change ufw allow in on "$interface" to any proto esp
  fi
  deny_incoming
  switch_on
  [ "$changes" = 0 ] || [ -n "$close_docker" ] || name_docker_ports
}

# ---- undo ------------------------------------------------------------------------------------------------------------

# Restores a deleted rule at its old position, or at the end if there are fewer rules.
restore() {
  place=$1
  rule=${2%% comment \'*}
  comment=${2#"$rule"}
  comment=${comment# comment \'}
  comment=${comment%\'}
  ! is_rule "$rule" || return 0
  if [ "$place" -gt "$(rules | wc -l)" ]; then
    set --
  else
    set -- insert "$place"
  fi
  # `ufw show added` prints the rule as words without spaces inside.
  # shellcheck disable=SC2086
  set -- "$@" $rule
  [ -z "$comment" ] || set -- "$@" comment "$comment"
  run ufw "$@"
}

undo_line() {
  case $1 in
    '+ '*)
      rule=${1#+ }
      rule=${rule%% comment \'*}
      # shellcheck disable=SC2086
      ! is_rule "$rule" || run ufw --force delete $rule
      ;;
    '- '*)
      rule=${1#- }
      restore "${rule%% *}" "${rule#* }"
      ;;
    'incoming '*) [ "$(incoming)" != DROP ] || run ufw default "${1#incoming }" incoming ;;
    enabled) ! is_active || run ufw disable ;;
    'profile '*) [ ! -e "$applications/${1#profile }" ] || run rm -- "$applications/${1#profile }" ;;
    *) fail "$state: cannot read '$1'" ;;
  esac
}

undo_all() {
  [ -e "$state" ] || { say "nothing to undo"; exit 0; }
  # Not in a pipe: the loop would run in a subshell, and a failure there would not end the script.
  lines=$(sed '1!G;h;$!d' "$state")
  while IFS= read -r line; do
    undo_line "$line"
  done <<END
$lines
END
  [ -n "$dry_run" ] || rm -- "$state"
}

# ---- main ------------------------------------------------------------------------------------------------------------

has ufw || [ "$ports" = --list-ports ] || fail "ufw is not installed"
has ip || fail "ip is not installed"
[ "$(id -u)" = 0 ] || fail "only root can change the firewall"
if [ -n "$undo" ]; then
  [ -z "$interface$overlay$encrypted$close_docker$public$ports" ] || misuse "--undo goes with --dry-run only"
  undo_all
elif [ "$ports" = --list-ports ]; then
  check_interface
  ! has ufw || check_rules
  closing_ports
  exit
else
  set_up
fi
[ "$changes" -gt 0 ] || say "nothing to change"
