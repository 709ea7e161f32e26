# shellcheck shell=bash
# Tells what a binary was built for, without running it. The packaging scripts source this file, also on macOS.

# Prints the system and architecture of the program $1, such as linux-arm64.
platform_of() {
  # The magic number, then ELF's e_machine at byte 18, or Mach-O's cputype at byte 4.
  case $(od -An -tx1 -N20 "$1" | tr -d ' \n') in
    7f454c46*3e00) echo linux-amd64 ;;
    7f454c46*b700) echo linux-arm64 ;;
    cffaedfe07000001*) echo darwin-amd64 ;;
    cffaedfe0c000001*) echo darwin-arm64 ;;
    *) echo "$1 is no program for Linux or macOS on amd64 or arm64" >&2; return 1 ;;
  esac
}

# For the Linux program $1, sets:
#   arch      Debian's name of its architecture
#   machine   the kernel's name
#   cross     the prefix of its binutils, empty on its own architecture
#   emulator  the command that runs it under qemu-user
# shellcheck disable=SC2034  # The callers use them.
read_linux_target() {
  arch=$(platform_of "$1") || return
  case $arch in
    linux-amd64) machine=x86_64 ;;
    linux-arm64) machine=aarch64 ;;
    *) echo "$1 is no program for Linux" >&2; return 1 ;;
  esac
  arch=${arch#linux-} cross='' emulator=("qemu-$machine")
  if [[ $machine != "$(uname -m)" ]]; then
    cross=$machine-linux-gnu-
    # The loader of the cross toolchain crashes with the libc of a multiarch installation.
    emulator+=(-L "/usr/$machine-linux-gnu" -E "LD_LIBRARY_PATH=/usr/$machine-linux-gnu/lib")
  fi
}
