// RocksDB's CRC32C, which protects its write-ahead log, with the instructions chosen at run time.
// rocksdb.sh compiles this file in place of the two that it includes.

#if defined(__x86_64__)

// On x86-64 RocksDB chooses at compile time, and virtual CPUs such as kvm64 lack SSE 4.2.
// Its portable code is kept under other names, as the fallback.
#include <nmmintrin.h>

#include "util/crc32c.h"
#define Extend PortableExtend
#define IsFastCrc32Supported IsPortableCrc32Fast
#include "util/crc32c.cc"
#undef Extend
#undef IsFastCrc32Supported

namespace ROCKSDB_NAMESPACE::crc32c {

__attribute__((target("sse4.2"))) static uint32_t HardwareExtend(uint32_t crc, const char* data, size_t size) {
  uint64_t state = ~crc;
  for (; size >= 8; data += 8, size -= 8) state = _mm_crc32_u64(state, DecodeFixed64(data));
  for (; size > 0; ++data, --size) state = _mm_crc32_u8(state, *data);
  return ~static_cast<uint32_t>(state);
}

uint32_t Extend(uint32_t crc, const char* data, size_t size) {
  return __builtin_cpu_supports("sse4.2") ? HardwareExtend(crc, data, size) : PortableExtend(crc, data, size);
}

// For RocksDB's log.
std::string IsFastCrc32Supported() {
  return __builtin_cpu_supports("sse4.2") ? "Supported on x86" : "Not supported on x86";
}

}  // namespace ROCKSDB_NAMESPACE::crc32c

#else

// On arm64 RocksDB itself asks the kernel for the CRC extension.
#include "util/crc32c.cc"
#include "util/crc32c_arm64.cc"

#endif
