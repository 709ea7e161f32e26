// RocksDB allocates from jemalloc, as Rust does: glibc would keep the write buffers that RocksDB frees.
// The C++ standard makes the array, sized and nothrow forms call these two. The aligned forms stay with glibc.
// malloc itself is not replaced, because the program would then hang at its start under libfaketime.

#include <new>

extern "C" void *_rjem_malloc(std::size_t size) noexcept;
extern "C" void _rjem_free(void *block) noexcept;

void *operator new(std::size_t size) {
  if (void *block = _rjem_malloc(size)) return block;
  throw std::bad_alloc();
}

void operator delete(void *block) noexcept { _rjem_free(block); }
