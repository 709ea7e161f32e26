// Debian 12's libstdc++.a calls arc4random in std::random_device, which RocksDB uses.
// glibc has it from 2.36 on. This definition lets the binary start with an older one.

#include <stdint.h>
#include <stdlib.h>
#include <sys/random.h>

__attribute__((visibility("hidden"))) uint32_t arc4random(void) {
  uint32_t value;
  // The interface cannot report an error, so glibc's aborts too.
  if (getentropy(&value, sizeof value) != 0) abort();
  return value;
}
