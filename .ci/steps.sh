#!/usr/bin/env bash
# For .ci/run: the folders of a run, its steps with their times, and the user who runs the README's commands.

# As root, tools and builds go into the home of an ordinary user, and stay from run to run.
stranger=gossipd-ci
if [ "$EUID" = 0 ]; then
  cache=/var/cache/$stranger
  export CARGO_TARGET_DIR=$cache/target
else
  cache=$(realpath -m "${CARGO_TARGET_DIR:-target}")/ci
fi
target=$(realpath -m "${CARGO_TARGET_DIR:-target}")
# Each crate is compiled once, so the data for later builds would only cost time.
export CARGO_INCREMENTAL=${CARGO_INCREMENTAL:-0}
export GOSSIPD_TEST_REQUIRE=all

fail() {
  echo ".ci/run: $*" >&2
  exit 1
}

open_run() {
  umask 022
  work=$(mktemp -d)
  chmod 755 "$work"
  temporary=("$work")
  background=()
  trap close_run EXIT
  mkdir -p "$cache"
  if [ "$EUID" = 0 ]; then
    # Both users need the same sources of dependencies, or cargo would compile them twice.
    mkdir -p "$cache/cargo"
    local settings=${CARGO_HOME:-$HOME/.cargo}/config.toml
    if [ -f "$settings" ] && ! [ "$settings" -ef "$cache/cargo/config.toml" ]; then cp "$settings" "$cache/cargo"; fi
    export CARGO_HOME=$cache/cargo
  fi
}

close_run() {
  local status=$? failed=$step_name
  kill -- "${background[@]/#/-}" 2>/dev/null || true
  end_step
  echo
  awk -F '\t' -v total="$SECONDS" '
    BEGIN { format = "%-86s %7s %7s\n"; printf format, "step", "seconds", "CPU" }
    { printf format, $1, $2, $3; cpu += $3 }
    END { printf format, "all", total, cpu }' "$work/steps"
  if [ "$status" != 0 ]; then echo "FAILED: $failed"; fi
  rm -rf "${temporary[@]}"
}

# The CPU time of this shell's ended programs, in seconds. Steps share the processors, so it tells what a step costs.
read_cpu() {
  local stat
  read -ra stat <"/proc/$BASHPID/stat"
  cpu=$(((stat[15] + stat[16]) / 100))
}

step_name=
step_suffix=
end_step() {
  read_cpu
  touch "$work/steps"
  if [ -n "$step_name" ]; then
    printf '%s\t%s\t%s\n' "$step_name$step_suffix" "$((SECONDS - step_start))" "$((cpu - step_cpu))" >>"$work/steps"
  fi
  step_name=
}

step() {
  end_step
  step_name=$1 step_start=$SECONDS step_cpu=$cpu
  printf '\n== %s (at %s s)\n' "$1" "$SECONDS"
}

# Calls each of these functions, unless an earlier part has done so.
declare -A called
once() {
  local function
  for function; do
    if [ -z "${called[$function]:-}" ]; then "$function"; fi
    called[$function]=yes
  done
}

# Runs a function while the processors are idle: tests mostly wait for daemons and containers, and these steps have no time-outs.
start_in_background() {
  # A process group of its own, which ends with this script.
  set -m
  (
    (
      chrt --idle --pid 0 "$BASHPID" || renice -n 19 -p "$BASHPID"
      step_name='' step_suffix=' (in the background)'
      "$1"
      end_step
      touch "$work/passed-$1"
    ) >"$work/background-$1" 2>&1 </dev/null &
    # The function is no child of this script, so its CPU time does not count a second time in a step of the foreground.
    echo "$BASHPID" >"$work/group-$1"
  )
  set +m
  background+=("$(<"$work/group-$1")")
  background_functions+=("$1")
}

wait_for_background() {
  step "the rest of the background"
  local index function
  for index in "${!background[@]}"; do
    function=${background_functions[index]}
    while pgrep --pgroup "${background[index]}" --runstates D,R,S,T,t >/dev/null; do sleep 1; done
    unset 'background[index]'
    cat "$work/background-$function"
    [ -e "$work/passed-$function" ] || fail "$function has failed"
  done
}

# Makes what `as_stranger` needs: a PATH with only the Rust toolchain, the C compiler with its linker, the shell and coreutils. As
# root, also the user, with a toolchain and sources that this user can read.
prepare_stranger() {
  local tool sysroot
  sysroot=$(rustc --print sysroot)
  to_stranger=()
  if [ "$EUID" = 0 ]; then
    id "$stranger" >/dev/null 2>&1 || useradd --home-dir "$cache" --no-create-home "$stranger"
    mkdir -p "$target"
    chown "$stranger:" "$cache"
    chown -R "$stranger:" "$CARGO_HOME" "$target"
    to_stranger=("$(command -v setpriv)" --reuid "$stranger" --regid "$stranger" --init-groups env -u TMPDIR HOME="$cache" USER="$stranger")
    if ! "${to_stranger[@]}" test -x "$sysroot/bin/rustc"; then
      mkdir "$work/rust"
      cp -R "$sysroot"/{bin,lib} "$work/rust"
      sysroot=$work/rust
    fi
    if ! "${to_stranger[@]}" test -r "$PWD/Cargo.toml"; then
      mkdir "$work/source"
      tar --exclude ./target -c . | tar -x --no-same-owner -C "$work/source"
      chmod -R a+rX "$work/source"
      cd "$work/source" || exit
    fi
  fi

  mkdir "$work/bin"
  for tool in cargo rustc rustdoc; do
    if [ -x "$sysroot/bin/$tool" ]; then ln -s "$sysroot/bin/$tool" "$work/bin"; else ln -s "$(command -v "$tool")" "$work/bin"; fi
  done
  for tool in cc ld as ar sh; do ln -s "$(command -v "$tool")" "$work/bin"; done
  dpkg-query -L coreutils | grep -E '^(/usr)?/bin/.' | xargs ln -sf -t "$work/bin"
}

# Replaces this shell by a command, as it runs in the login shell of an ordinary user. For pipelines and the background.
as_stranger() {
  ulimit -Sn 1024
  PATH=$work/bin exec "${to_stranger[@]}" "$@"
}
