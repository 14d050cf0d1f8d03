#!/bin/sh
# Installs gossipd, and takes the machine into a cluster. See --help.
#
# Only the last line calls a function, so a script that was cut off in transfer does nothing.
set -eu

# A release fills in its address, its version, and the checksum of its public key.
site=''
site_version=''
key_sha256=''
# A release without a site fills in the address of its files.
downloads=''

program=install.sh
again='this command again'
# What this script has added, one thing per line. --uninstall reads it.
added=/var/lib/gossipd-install/added
keyring=/etc/apt/keyrings/gossipd.gpg
sources=/etc/apt/sources.list.d/gossipd.list
agent_options=/etc/default/gossipd-services
cluster_socket=/run/gossipd-docker.sock
ufw_setup=/usr/share/gossipd/ufw/setup.sh
folder='' dry_run='' changes=0

say() { printf '%s: %s\n' "$program" "$*"; }
# A token in the wrong place of a command must not reach a log.
complain() { say "$*" | sed 's/GDTKN-\([0-9]\)-[A-Za-z0-9-]\{8,\}/GDTKN-\1-.../g' >&2; }
warn() { complain "warning: $*"; }
fail() { complain "$*"; exit 1; }
misuse() { complain "$*; see --help"; exit 2; }
has() { command -v "$1" >/dev/null 2>&1; }
matches() { printf '%s\n' "$1" | grep -qxE "$2"; }
is_version() { matches "$1" '[0-9]+\.[0-9]+\.[0-9]+'; }
is_member() { gossipctl members -q >/dev/null 2>&1; }

# WORDS COMMAND...: each change of the machine goes through here.
step() {
  changes=$((changes + 1))
  say "${dry_run:+would }$1"
  shift
  [ -n "$dry_run" ] || "$@"
}

is_added() { grep -sqxF -- "$*" "$added"; }
added_as() { [ ! -e "$added" ] || sed -n "s/^$1 //p" "$added"; }
remember() { is_added "$*" || { mkdir -p "${added%/*}" && printf '%s\n' "$*" >>"$added"; }; }

make_work_folder() {
  work=$(mktemp -d)
  trap 'rm -rf "$work"' EXIT
  trap 'exit 1' HUP INT TERM
  # apt reads packages as the unprivileged user _apt.
  chmod 755 "$work"
}

# ---- packages of the distribution ------------------------------------------------------------------------------------

is_installed() { dpkg-query --status "$1" 2>/dev/null | grep -q '^Status: .* installed$'; }

# At a first boot, another program often has a lock of dpkg or apt. apt's own option waits for dpkg's locks only.
apt_get() {
  waited=0
  until printed=$(DEBIAN_FRONTEND=noninteractive LC_ALL=C apt-get -qy -o Dpkg::Options::=--force-confold "$@" 2>&1); do
    case $printed in
      *"Could not get lock"* | *"locked by another process"*)
        [ "$waited" -gt 0 ] || say "waiting for the lock of dpkg or apt" ;;
      *"dpkg was interrupted"*) DEBIAN_FRONTEND=noninteractive dpkg --configure -a || true ;;
      *) printf '%s\n' "$printed" >&2; return 1 ;;
    esac
    [ "$waited" -lt 1800 ] || fail "apt is busy for 30 minutes; run $again later: $printed"
    sleep 3
    waited=$((waited + 3))
  done
}

# On a new machine, the lists of packages are often old.
add() {
  apt_get install "$@" || { apt_get update || true; apt_get install "$@"; } ||
    fail "cannot install $*; correct that, and run $again"
}

# Prints what the installation of ufw would remove, if anything. Without lists of packages, apt cannot tell.
loss_by_ufw() {
  if plan=$(LC_ALL=C apt-get --simulate install ufw 2>/dev/null); then
    printf '%s\n' "$plan" | awk '$1 == "Remv" { print $2 }'
  else
    for name in iptables-persistent netfilter-persistent; do ! is_installed $name || echo $name; done
  fi | paste -sd ' ' - | sed -n 's/..*/installing ufw removes the packages &, so their rules are not loaded at the next boot/p'
}

# ---- the files of a release: all are checked in $work before the first is installed -----------------------------------

download() { curl -fsSL --retry 5 -o "$work/${1##*/}" "${folder:-$site}/$1" || fail "cannot download ${folder:-$site}/$1"; }
has_sum() { [ "$(sha256sum <"$1")" = "$2  -" ]; }
# With './', apt would ask for 0.6/./InRelease, which an object store does not have.
repository() { printf 'deb [signed-by=%s] %s/%s /\n' "$1" "$site" "${version%.*}"; }

fetch_key() {
  download gossipd.gpg
  chmod 644 "$work/gossipd.gpg"
  has_sum "$work/gossipd.gpg" "$key_sha256" || fail "$site/gossipd.gpg is not the key of this script; nothing is installed"
}

# apt checks the signature and the packages, with lists of its own: a failure leaves nothing on the machine.
fetch_packages() {
  mkdir -p "$work/lists/partial"
  repository "$work/gossipd.gpg" >"$work/sources.list"
  for name; do set -- "$@" "$name=$version-1"; shift; done
  apart() {
    apt-get -qq -o Dir::Etc::SourceList="$work/sources.list" -o Dir::Etc::SourceParts=- -o Dir::State::Lists="$work/lists" \
      -o Dir::Cache="$work" -o APT::Update::Error-Mode=any -o APT::Sandbox::User=root -o Acquire::Languages=none \
      -o APT::Get::AllowUnauthenticated=false -o Acquire::AllowInsecureRepositories=false "$@" >&2
  }
  apart update || fail "$site/${version%.*} has no repository with a good signature; nothing is installed"
  (cd "$work" && apart download "$@") || fail "$site has no intact packages of $version; nothing is installed"
}

fetch_tarball() {
  has gpgv || fail "gpgv checks the signature, and is not installed: it is part of GnuPG"
  for name in SHA256SUMS SHA256SUMS.asc; do download "${version%.*}/$name"; done
  gpgv --homedir "$work" --keyring "$work/gossipd.gpg" "$work/SHA256SUMS.asc" "$work/SHA256SUMS" 2>/dev/null ||
    fail "$site/${version%.*}/SHA256SUMS has no good signature; nothing is installed"
  download "${version%.*}/$tarball.tar.gz"
}

check_sum() {
  has_sum "$work/$1" "$(awk -v name="$1" '$2 == name { print $1 }' "$work/SHA256SUMS")" ||
    fail "$1 does not have the checksum of SHA256SUMS; nothing is installed"
}

is_url() { matches "$1" 'https?://.+'; }

copy_from_folder() {
  for name; do
    if is_url "$folder"; then
      download "$name"
    else
      [ -r "$folder/$name" ] || fail "there is no $name in $folder"
      install -m 644 "$folder/$name" "$work"
    fi
    [ "$name" = SHA256SUMS ] || check_sum "$name"
  done
}

deb() { printf '%s_%s-1_%s.deb\n' "$1" "$version" "$(dpkg --print-architecture)"; }

# PACKAGE...
fetch_release() {
  tarball=gossipd-$version-$(uname -m)-linux
  if [ -n "$folder" ]; then copy_from_folder SHA256SUMS; else fetch_key; fi
  if ! has apt-get; then
    if [ -n "$folder" ]; then copy_from_folder "$tarball.tar.gz"; else fetch_tarball && check_sum "$tarball.tar.gz"; fi
    tar --no-same-owner -xzpf "$work/$tarball.tar.gz" -C "$work"
  elif [ -n "$folder" ]; then
    for package; do copy_from_folder "$(deb "$package")"; done
  else
    fetch_packages "$@"
  fi
  if [ -n "$folder" ]; then say "gossipd $version: checksums good"; else say "gossipd $version: signature good"; fi
}

# FILE PATH MODE. A running program keeps its old file.
put() {
  remember "file $2"
  install -D -m "$3" "$1" "$2.new"
  mv -f "$2.new" "$2"
}

add_repository() {
  put "$work/gossipd.gpg" "$keyring" 644
  repository "$keyring" >"$work/gossipd.list"
  put "$work/gossipd.list" "$sources" 644
}

# ACTION, for the running units of gossipctl, except the one that runs this script: systemd would kill the script with it.
client_units() {
  systemctl list-units --plain --no-legend 'gossipd-notify@*' 'gossipd-render@*' 'gossipd-answer@*' gossipd-consul.service | while read -r unit _; do
    if grep -qF "/$unit" /proc/self/cgroup; then
      warn "this script runs within $unit; afterwards, run: systemctl $1 '$unit'"
    else
      echo "$unit"
    fi
  done | xargs -r -d '\n' systemctl "$1"
}

# The tarball has the files of each package. Files in /etc belong to the operator.
copy_files() {
  root=$work/$tarball/packages/$1
  for file in $(cd "$root" && find . -type f | cut -c 2-); do
    case $file in
      /etc/gossipd/gossipd.toml) [ -e "$file" ] || install -D -m 644 "$root/usr/share/gossipd/gossipd.toml" "$file" ;;
      /etc/*) [ -e "$file" ] || install -D -m 644 "$root$file" "$file" ;;
      *) put "$root$file" "$file" "$(stat -c %a "$root$file")" ;;
    esac
  done
  # An operator may already have a script with such a name.
  [ "$1" != gossipd ] || mkdir -p /etc/gossipd/notify /etc/gossipd/render /etc/gossipd/answer /etc/gossipd/services.d || true
  systemd-sysusers "$1.conf"
  [ "$1" != gossipd ] || systemd-tmpfiles --create gossipd.conf
  systemctl daemon-reload
  systemctl enable --quiet "$1"
  systemctl restart "$1"
  [ "$1" != gossipd ] || client_units try-restart || warn "a unit of gossipd has not restarted: 'systemctl --failed' names it"
  sed -i "/^version-of-$1 /d" "$added"
  remember "version-of-$1 $version"
}

install_package() {
  [ -n "$(version_of "$1")" ] || remember "package $1"
  if has apt-get; then add "$work/$(deb "$1")"; else copy_files "$1"; fi
}

# PACKAGE, after fetch_release
install_release() {
  if has apt-get && [ -z "$folder" ] && [ "$(cat "$sources" 2>/dev/null)" != "$(repository "$keyring")" ]; then
    [ -n "${has_repository:-}" ] || step "add the repository $site/${version%.*} to $sources" add_repository
    has_repository=yes
  fi
  step "install $1 $version" install_package "$1"
}

version_of() {
  if ! has apt-get; then
    added_as "version-of-$1"
  elif is_installed "$1"; then
    dpkg-query --show --showformat='${Version}' "$1" | sed 's/-.*//'
  fi
}

# ---- this machine ----------------------------------------------------------------------------------------------------

# INPUT NAME
check_interface() {
  ip link show dev "$2" >/dev/null 2>&1 || fail "$1: there is no interface $2 on this machine: it has $(
    ip -o link show | sed 's/^[0-9]*: \([^:@]*\).*/\1/' | grep -vE '^(lo$|veth)' | paste -sd ' ' -
  )"
}

dns_setting() {
  sed -n "/^ *\[dns\]/,/^ *\[/s/^ */dns./; s/^ *dns\.$1 *= *[\"']\([^\"']*\).*/\1/p" /etc/gossipd/gossipd.toml 2>/dev/null || true
}

explain_names() {
  server=$(dns_setting listen) domain=$(dns_setting domain)
  domain=${domain:-gossip.internal}
  names="names such as web.service.$domain"
  # Each member answers this name with the address in it.
  if is_member && timeout 5 getent hosts "0a000001.addr.${domain%.}." | grep -q '^10\.0\.0\.1 '; then
    say "programs of this machine resolve $names"
  elif [ -z "$server" ]; then
    say "programs do not resolve $names: /etc/gossipd/gossipd.toml has no dns.listen"
  elif ! is_member && ip link show dev gossip0 >/dev/null 2>&1; then
    say "once this node is in a cluster, systemd-resolved has $names"
  else
    say "programs do not resolve $names: the resolver of this machine does not ask gossipd, which answers at $server"
    say "forward $domain there (/usr/share/doc/gossipd/docs/dns.md), or use systemd-resolved and restart gossipd"
  fi
}

# ---- what the options ask for; the user data ends before this line ---------------------------------------------------

usage() {
  cat <<'END'
Usage: install.sh [OPTIONS]
       curl -fsSL SITE/install.sh | sh -s -- [OPTIONS]

Installs gossipd with apt, or from the tarball on other systems with systemd. Prints each step. A second run changes nothing.

Options:
  --services          also install the services agent, and create the Docker context 'gossipd'; needs a Docker Engine
  --use-context       make that context the default of the Docker client
  --firewall IFACE    with ufw: deny incoming traffic, except SSH and gossipd's ports on this private interface
  --keep-ports        keep the ports open that programs of this machine listen on
  --close-ports       close them. With neither option, the script names them, and at a terminal it stops
  --close-docker-tcp  delete rules of ufw that open Docker's ports 2375 and 2376 to all addresses
  --public            accept an interface that holds the default route
  --init ADDRESS      create a cluster, and advertise this address or interface
  --join HOST         join the cluster of this member; at a terminal, the script asks for the token
  --token TOKEN       the join token, which other users then see in the process list; or the variable GOSSIPD_JOIN_TOKEN
  --token-file FILE   a file with the join token
  --version X.Y.Z     install this version, or upgrade to it by at most one minor version
  --packages FOLDER   take the packages from a folder or URL with the files of build-packages.sh or of a release on GitHub
                      [default without a site: the script's folder]
  --dry-run           print the steps without making a change
  --uninstall         remove what this script has added; the node's state and configuration stay
  -h, --help          print this

Exit codes: 0 done or nothing to do, 1 refused or failed, 2 wrong usage
END
}

without_spaces() { tr -d ' \t\r\n'; }

read_options() {
  services='' use_context='' interface='' public='' init='' join='' token='' token_file='' version='' uninstall=''
  ports='' close_docker=''
  # A token that was copied from a terminal may have a line break.
  for word; do
    shift
    case $word in *GDTKN-*) word=$(printf %s "$word" | without_spaces) ;; esac
    set -- "$@" "$word"
  done
  while [ $# -gt 0 ]; do
    case $1 in
      --*=*) option=${1%%=*} value=${1#*=}; shift; set -- "$option" "$value" "$@" ;;
    esac
    case $1 in
      --firewall | --init | --join | --token | --token-file | --version | --packages)
        case ${2:-} in '' | --*) misuse "$1 needs a value" ;; esac ;;
    esac
    case $1 in
      --services) services=yes ;;
      --use-context) use_context=yes ;;
      --firewall) interface=$2; shift ;;
      --keep-ports | --close-ports)
        [ "${ports:-$1}" = "$1" ] || misuse "$ports and $1 exclude each other"
        ports=$1 ;;
      --close-docker-tcp) close_docker=$1 ;;
      --public) public=$1 ;;
      --init) init=$2; shift ;;
      --join)
        [ -z "$join" ] || warn "--join is given twice: $2 replaces $join"
        join=$2; shift ;;
      --token) token=$2; shift ;;
      --token-file) token_file=$2; shift ;;
      --version) version=$2; shift ;;
      --packages) folder=$2; shift ;;
      --dry-run) dry_run=yes ;;
      --uninstall) uninstall=yes ;;
      -h | --help) usage; exit 0 ;;
      *) misuse "unknown argument '$1'" ;;
    esac
    shift
  done
  [ -z "$uninstall" ] || [ -z "$services$use_context$interface$init$join$version" ] || misuse "--uninstall goes with --dry-run only"
  [ -z "$init" ] || [ -z "$join" ] || misuse "--init creates a cluster and --join joins one: give one of them"
  [ -z "$use_context" ] || [ -n "$services" ] || misuse "--use-context needs --services"
  for option in $public $ports $close_docker; do [ -n "$interface" ] || misuse "$option needs --firewall"; done
  [ -z "$token$token_file" ] || [ -n "$join" ] || misuse "a token needs --join HOST"
  [ -z "$token" ] || [ -z "$token_file" ] || misuse "there are two tokens: give --token or --token-file"
  case $join in GDTKN-*) misuse "--join takes the address of a member, and --token the token" ;; esac
  [ -z "$version" ] || is_version "$version" || misuse "--version: expected three numbers, such as 0.5.0, not '$version'"
}

# Also while the daemon is stopped or locked.
is_in_cluster() { is_member || [ -e /var/lib/gossipd/cluster.json ]; }

# An installed version stays, unless --version names another.
choose_version() {
  present=$(version_of gossipd)
  if [ -z "$present" ] && has gossipd && ! is_added "package gossipd"; then
    fail "$(command -v gossipd) comes from no package and not from this script: remove it first"
  fi
  if [ -z "$folder$site" ]; then
    folder=$(dirname -- "$0")
    # After 'curl | sh', the script has no folder.
    [ -f "$0" ] && grep -sq '  gossipd_' "$folder/SHA256SUMS" || folder=${downloads:-$folder}
  fi
  if [ -n "$folder" ]; then
    sums=$folder/SHA256SUMS
    if is_url "$folder"; then
      folder=${folder%/} sums=$work/SHA256SUMS
      (download SHA256SUMS) || [ -n "$present" ] || exit 1
    fi
    site_version=$(sed -n 's/.*  gossipd_\([0-9.]*\)-1_.*/\1/p' "$sums" 2>/dev/null | head -n 1)
    [ -n "$site_version$present" ] || fail "$folder has no packages: give --packages a folder of deploy/build-packages.sh"
  fi
  version=${version:-${present:-$site_version}}
  [ -n "$present" ] || return 0
  [ "$(printf '%s\n' "$present" "$version" | sort -V | tail -n 1)" = "$version" ] ||
    fail "gossipd $present is installed, and $version is older: the way back needs the steps of docs/upgrading.md"
  minor=${present%.*}
  next=${minor%.*}.$((${minor#*.} + 1))
  case ${version%.*} in
    "$minor" | "$next" | "$((${minor%.*} + 1)).0") ;;
    *) fail "gossipd $present is installed, and upgrades go one version at a time: bring all nodes to --version $next.0 first" ;;
  esac
  [ "$version" != "$present" ] || [ "${site_version:-$present}" = "$present" ] ||
    say "gossipd $present stays; --version $site_version would replace it"
}

# 'uname -m' names the kernel: Raspberry Pi OS runs 32-bit programs on a 64-bit kernel.
is_32_bit() { [ "$(getconf LONG_BIT 2>/dev/null)" = 32 ]; }
only_64_bit="this is a 32-bit system, and the programs are for 64 bits: build them here with deploy/build-packages.sh"

# apt checks the architecture of a package. The fifth byte of a program is 2 if it has 64 bits.
check_tarball() {
  if is_32_bit && [ "$(od -An -j 4 -N 1 -t u1 "$work/$tarball/packages/gossipd/usr/bin/gossipd")" -eq 2 ]; then fail "$only_64_bit"; fi
}

# The client of a snap is confined. With a default context that it cannot open, each docker command would fail.
check_snap() {
  case $(command -v docker) in */snap/bin/*) ;; *) return 0 ;; esac
  warn "Docker is a snap, which may not reach $cluster_socket or the files of secrets: prefer the package docker.io or docker-ce"
  [ -z "$use_context" ] || warn "the default context stays: if 'docker --context gossipd node ls' works, run 'docker context use gossipd'"
  use_context=''
}

check_machine() {
  [ -d /run/systemd/system ] || fail "systemd does not run this machine: see 'Running without root' and 'In a container' in docs/install.md"
  case $(uname -m) in
    x86_64 | aarch64) ;;
    *) [ -d "$folder" ] || fail "there are no programs for $(uname -m): build them with deploy/build-packages.sh" ;;
  esac
  if [ -z "$present" ] && [ ! -d "$folder" ] && is_32_bit; then fail "$only_64_bit"; fi
  # Not through the client's context, which may lead to gossipd.
  swarm=$(docker --host unix:///var/run/docker.sock info --format '{{.Swarm.LocalNodeState}}' 2>/dev/null) || swarm=''
  [ -z "$services" ] || [ -n "$swarm" ] ||
    fail "--services needs a Docker Engine, and none answers at /var/run/docker.sock: install it, or run 'systemctl start docker'"
  [ -z "$services" ] || check_snap
  if [ -n "$init$join" ] && [ "${swarm:-inactive}" != inactive ] && ! is_in_cluster; then
    fail "the Docker Engine is in a Swarm, which has gossipd's ports: run 'docker swarm leave', or see docs/moving-from-swarm.md"
  fi
  has apt-get || for tool in ${interface:+ufw} ${services:+ip nft conntrack nsenter}; do
    has "$tool" || fail "$tool is not installed, and ${interface:+--firewall }${services:+--services }cannot work without it"
  done
  [ -n "$interface" ] || return 0
  has ip || fail "ip is not installed, and --firewall cannot work without it: it is part of iproute2"
  check_interface --firewall "$interface"
  if [ -z "$public" ] && [ -n "$(ip -4 route show default dev "$interface"; ip -6 route show default dev "$interface" 2>/dev/null)" ]; then
    fail "--firewall: $interface holds the default route, so it is the public interface; add --public if you want gossipd there"
  fi
}

check_addresses() {
  byte='(25[0-5]|2[0-4][0-9]|1?[0-9]?[0-9])' port='(:[0-9]{1,5})?' ipv6='[0-9A-Fa-f]*:[0-9A-Fa-f]*:[0-9A-Fa-f:.]*(%[0-9]+)?'
  address="($byte\.){3}$byte$port|$ipv6|\[$ipv6\]$port"
  [ -z "$join" ] || matches "$join" "$address|[[:alnum:]_.-]*[[:alpha:]][[:alnum:]_.-]*$port|file:.+" ||
    fail "--join: expected HOST or HOST:PORT, not '$join'"
  [ -z "$init" ] || matches "$init" "$address" || ! has ip || check_interface "--init takes an IP address or an interface" "${init%%:*}"
}

# Needs a subshell. A typed token is in neither the process list nor the shell's history.
ask_for_token() {
  trap 'stty echo; echo >/dev/tty' EXIT
  trap 'exit 1' HUP INT TERM
  stty -echo
  printf "%s: paste the join token ('gossipctl join-token -q worker' prints it on a manager): " "$program" >/dev/tty
  read -r typed || true
  printf %s "$typed"
}

read_token() {
  # The shell's own error would have the file's name, which may be the token.
  if [ -n "$token_file" ] && ! token=$(cat 2>/dev/null <"$token_file"); then
    fail "cannot read the join token from $token_file: --token-file takes the path of a file, and --token the token"
  fi
  token=${token:-${GOSSIPD_JOIN_TOKEN:-}}
  if [ -z "$token$token_file" ] && has_person; then token=$(exec </dev/tty; ask_for_token); fi
  token=$(printf %s "$token" | without_spaces)
  case $token in
    GDTKN-1-*) matches "$token" 'GDTKN-1-[0-9A-Za-z]{50}-[0-9A-Za-z]{25}' || fail "the join token is cut off or mistyped: copy it again" ;;
    GDTKN-*) ;;
    '') fail "--join needs --token, --token-file or GOSSIPD_JOIN_TOKEN: 'gossipctl join-token -q worker' prints it on a manager" ;;
    *) fail "the join token does not begin with GDTKN-: 'gossipctl join-token -q worker' prints it on a manager" ;;
  esac
}

write_agent_options() {
  remember "agent-options"
  printf 'OPTIONS=--docker-api %s\n' "$cluster_socket" >"$agent_options"
}

# Sets $packages to those that are missing, or have another version.
choose_packages() {
  packages=''
  [ "$present" = "$version" ] || packages=gossipd
  of_agent=$(version_of gossipd-services)
  [ -z "$services$of_agent" ] || [ "$of_agent" = "$version" ] || packages="$packages gossipd-services"
  if [ -n "$services" ] && [ -e "$agent_options" ] && ! grep -q -- "^OPTIONS=.*--docker-api[ =]$cluster_socket" "$agent_options"; then
    fail "$agent_options has options of yours: add '--docker-api $cluster_socket' there, or leave --services out"
  fi
}

install_packages() {
  if [ -n "$services" ] && [ ! -e "$agent_options" ]; then
    step "write $agent_options" write_agent_options
    [ "$of_agent" != "$version" ] || step "restart the services agent" systemctl restart gossipd-services
  fi
  for package in $packages; do install_release "$package"; done
}

# A script of the first boot may write to the console, where no person would read a refusal.
is_attended() { [ -t 1 ] && [ "$(readlink "/proc/$$/fd/1")" != /dev/console ]; }
# A service that writes to a serial console has no controlling terminal.
has_person() { is_attended && (: </dev/tty) 2>/dev/null; }
can_list_ports() { grep -sq -e --list-ports "$firewall_script"; }
firewall() { sh "$firewall_script" --interface "$interface" ${services:+--overlay} ${public:+"$public"} ${close_docker:+"$close_docker"} "$@"; }

# Prints the firewall script of the newest release: an earlier version cannot list the ports. Needs a subshell.
newest_firewall_script() {
  case "$version $packages " in
    "$site_version gossipd "*) ;;
    *) version=$site_version; fetch_release gossipd >/dev/null ;;
  esac
  if has apt-get; then
    dpkg-deb --fsys-tarfile "$work/$(deb gossipd)" | tar -xO ".$ufw_setup"
  else
    cat "$work/$tarball/packages/gossipd$ufw_setup"
  fi
}

check_firewall() {
  loss=$(has ufw || loss_by_ufw)
  if [ -n "$loss" ] && is_attended; then
    fail "$loss. Nothing is changed. Leave --firewall out, and open 7946/tcp, 7946/udp${services:+, 4789/udp} on $interface" \
      "in your rules; or run 'apt-get install ufw' first"
  fi
  [ -z "$loss" ] || warn "$loss"
  firewall_script=$ufw_setup
  if ! can_list_ports && (newest_firewall_script) >"$work/setup.sh" 2>/dev/null; then firewall_script=$work/setup.sh; fi
  if can_list_ports; then
    check_ports
    ports=${ports:---close-ports}
  else
    [ "$ports" != --keep-ports ] || fail "the package of $version cannot keep ports open: run 'ufw allow PORT' for each, and leave --keep-ports out"
    warn "the package of $version cannot name the ports that the firewall closes: 'ss -tulnp' lists the listening ports"
    ports=''
  fi
}

check_ports() {
  closing=$(firewall --list-ports)
  [ -n "$closing" ] && [ "$ports" != --keep-ports ] || return 0
  warn "--firewall closes ports that this machine serves. These commands open them:"
  printf '%s\n' "$closing" | sed 's/^/    /' >&2
  [ -z "$ports" ] || return 0
  choice="--keep-ports keeps them open, and --close-ports closes them"
  ! is_attended || fail "nothing is changed. Add an option: $choice"
  complain "going on, as the output is no terminal. On other machines, choose: $choice"
}

add_ufw() { remember "package ufw" && add ufw; }

set_up_firewall() {
  has ufw || step "install ufw" add_ufw
  # Only in a dry run can they be missing.
  if ! has ufw || [ ! -e "$ufw_setup" ]; then
    step "open gossipd's ports on $interface only, keep SSH open, and enable ufw"
    [ "$ports" != --keep-ports ] || printf '%s\n' "$closing" | sed -n 's/^ufw/would run: &/p'
    return
  fi
  set -- firewall ${ports:+"$ports"}
  planned=$("$@" --dry-run)
  [ "$planned" != "nothing to change" ] || return 0
  step "set up the firewall:" remember firewall
  if [ -n "$dry_run" ]; then printf '%s\n' "$planned"; else "$@"; fi
}

create_context() {
  remember context
  docker context create gossipd --docker "host=unix://$cluster_socket" >/dev/null 2>&1 || fail "cannot create the context"
}

use_context() {
  remember "former-context $1"
  docker context use gossipd >/dev/null 2>&1 || fail "cannot switch the context"
}

present_context() { docker context ls --format '{{if .Current}}{{.Name}}{{end}}' | tr -d '\n'; }

set_up_context() {
  docker context inspect gossipd >/dev/null 2>&1 || step "create the Docker context gossipd" create_context
  current=$(present_context)
  [ -z "$use_context" ] || [ "$current" = gossipd ] || step "make it the default context" use_context "$current"
}

start_daemon() { systemctl start gossipd || fail "gossipd $version is installed, but does not start: journalctl -u gossipd"; }

# The output of 'gossipctl init' has a token.
enter_cluster() { gossipctl "$@" >/dev/null || fail "gossipd is installed, but in no cluster; correct that, and run $again"; }
join_cluster() { printf '%s\n' "$token" | enter_cluster join --token-file - ${interface:+--advertise-addr "$interface"} "$join"; }

# For --join on a member. The token proves nothing, as it changes with the CA. The certificate of the host names its cluster.
compare_clusters() {
  comparison="$join does not answer as a member, so its cluster is unknown: gossipctl doctor $join"
  own_ca=$(gossipctl ca --format json 2>/dev/null | sed -n 's/^  "digest": "\(.*\)".*/\1/p')
  case $(gossipctl doctor --format json -- "$join" 2>&1) in
    *'"tcp_out": "open"'* | *"\"ca_digest\": \"$own_ca\""* | *'is this node;'*) comparison="$join is in the same cluster; the token was not used" ;;
    *'"tcp": "open"'* | *'"tcp_out": "untrusted"'*)
      # Without a token, this takes the node into no other cluster.
      comparison=$(gossipctl join -- "$join" 2>&1 | sed 's/^Error: //') ;;
  esac
  case $comparison in
    *"is not in this node's cluster"*)
      fail "this node is in another cluster than $join. To move it, run 'gossipctl leave', and then $again." \
        "That stops the node's tasks, and discards its id, certificate, labels and endpoints." \
        "The last manager needs 'gossipctl leave --force', which discards its cluster with all services and secrets" ;;
  esac
}

print_join_line() {
  # Empty on a worker.
  line=$(gossipctl join-token worker 2>/dev/null | sed -n 's/^ *gossipctl join --token //p')
  [ -n "$line" ] || return 0
  # Providers keep the console as a log.
  has_person || { say "'gossipctl join-token worker' prints the token for other machines"; return; }
  start="curl -fsSL $site/install.sh | sh -s --"
  [ -z "$folder" ] || start="sh $0 --packages $folder"
  ! is_url "$folder" || start="curl -fsSL $folder/install.sh | sh -s -- --packages $folder"
  say "on each other machine:"
  options="${services:+ --services}${use_context:+ --use-context}${interface:+ --firewall $interface}${public:+ $public}"
  # Not --close-ports: the next machine serves other ports.
  [ "$ports" != --keep-ports ] || options="$options $ports"
  echo "    $start --version $version$options${close_docker:+ $close_docker} --join ${line#* }"
  say "paste this token when the script asks for it:"
  echo "    ${line%% *}"
}

install_all() {
  make_work_folder
  choose_version
  check_machine
  is_in_cluster || check_addresses
  choose_packages
  [ -z "$join" ] || is_in_cluster || read_token
  unset GOSSIPD_JOIN_TOKEN
  comparison=''
  if [ -n "$join" ] && is_member; then compare_clusters; fi
  # shellcheck disable=SC2086
  [ -z "$packages" ] || fetch_release $packages
  [ -n "$present" ] || has apt-get || check_tarball
  [ -z "$interface" ] || check_firewall
  install_packages
  systemctl is-active --quiet gossipd || step "start gossipd" start_daemon
  # A daemon that was stopped can tell only now.
  if [ -n "$join" ] && [ -z "$comparison" ] && is_member; then compare_clusters; fi
  [ -z "$interface" ] || set_up_firewall
  [ -z "$services" ] || set_up_context
  if [ -n "$init$join" ] && is_in_cluster; then
    say "this node is in a cluster already, and stays there"
    [ -z "$join" ] || say "note: ${comparison:-the daemon is stopped or locked, so the cluster of $join is unknown}"
  elif [ -n "$init" ]; then
    step "create a cluster" enter_cluster init --advertise-addr "$init"
  elif [ -n "$join" ]; then
    step "join the cluster of $join" join_cluster
  fi
  [ "$changes" -gt 0 ] || say "nothing to change"
  [ -z "$dry_run" ] || return 0
  say "gossipd $version is running"
  explain_names
  [ -z "$init" ] || print_join_line
}

# ---- --uninstall -----------------------------------------------------------------------------------------------------

remove_context() {
  [ "$(present_context)" != gossipd ] || docker context use "$(added_as former-context | grep . || echo default)" >/dev/null 2>&1 ||
    docker context use default >/dev/null
  ! docker context inspect gossipd >/dev/null 2>&1 || docker context rm gossipd >/dev/null
}

remove_package() {
  if has apt-get; then
    apt_get remove "$1" || fail "cannot remove $1; correct that, and run $again"
  elif [ "$1" = gossipd ]; then
    client_units stop || true
    systemctl disable --quiet --now gossipd || true
    ip link delete gossip0 2>/dev/null || true
  else
    systemctl disable --quiet --now gossipd-services-api.socket gossipd-services || true
    gossipctl-service agent --cleanup || true
  fi
}

remove_files() {
  added_as file | while IFS= read -r file; do
    rm -f -- "$file"
    while file=${file%/*}; case $file in *gossipd* | *.d) rmdir -- "$file" 2>/dev/null ;; *) false ;; esac; do :; done
  done
  # Other options are the operator's.
  if is_added agent-options && [ "$(cat "$agent_options" 2>/dev/null)" = "OPTIONS=--docker-api $cluster_socket" ]; then
    rm "$agent_options"
  fi
  rm -r "${added%/*}"
  systemctl daemon-reload
}

uninstall_all() {
  [ -e "$added" ] || { say "this script has added nothing to this machine"; return; }
  had_agent=$(! is_added "package gossipd-services" || echo yes)
  ! is_added context || step "remove the Docker context gossipd" remove_context
  ! is_added firewall || [ ! -e "$ufw_setup" ] || step "revert the changes of the firewall" sh "$ufw_setup" --undo
  for package in gossipd-services gossipd ufw; do
    # A firewall that is on now has rules of the operator.
    [ "$package" != ufw ] || [ -n "$dry_run" ] || ! LC_ALL=C ufw status 2>/dev/null | grep -q '^Status: active' || continue
    ! is_added "package $package" || step "remove $package" remove_package "$package"
  done
  step "remove the other files that this script has added" remove_files
  if [ -n "$had_agent" ]; then
    say "the containers of tasks keep running, without published ports or overlay networks; 'docker ps' lists them, and 'docker rm --force' removes them"
  fi
  say "the node's state stays in /var/lib/gossipd, and its configuration in /etc/gossipd"
  say "if the node was in a cluster, the other nodes keep running and list it as down; remove it there with 'gossipctl node rm'"
}

main() {
  PATH=$PATH:/usr/sbin:/sbin:/snap/bin
  umask 022
  read_options "$@"
  [ "$(id -u)" = 0 ] || fail "only root can install gossipd: run 'sudo sh' in place of 'sh'"
  # The standard input is the script itself after 'curl | sh'.
  if [ -n "$uninstall" ]; then uninstall_all; else install_all; fi </dev/null
}

# The script of the user data takes only the functions.
{ [ -n "${gossipd_functions_only:-}" ] || main "$@"; }
