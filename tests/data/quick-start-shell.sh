# shellcheck shell=sh
# The reader's terminal for tests/tests/quick_start.rs, which sources this before each command.
: "${binary:?the program under test}" "${image:?an image with busybox}"

# Variables last from one command to the next.
cd "$HOME" || exit
unset KUBECONFIG
# shellcheck source=/dev/null
[ ! -e variables ] || . ./variables
trap 'export -p >variables' EXIT
set -a

background() {
  "$@" >>background.log 2>&1 &
}

# Test hosts reach no registry, so busybox stands in for nginx.
make_image() {
  docker run --name page --network none "$image" sh -c 'echo "<title>Welcome to nginx!</title>" >/tmp/index.html'
  docker commit --change 'CMD ["httpd", "-f", "-h", "/tmp"]' page nginx:1.27
}

# `make dev`, with the binary under test in place of a build. `make test` is left out: this is a test.
make() {
  [ "$*" != test ] || return 0
  [ "$*" = dev ] || return 1
  make_image >/dev/null
  mkdir -p .cache/barque/target/debug
  ln -s "$binary" .cache/barque/target/debug/barque
  background "$binary" dev
  until grep -qs 'barque dev: ready' background.log; do
    kill -0 $! || { cat background.log; return 1; }
    sleep 0.2
  done
  cat background.log
}
