/* Preloaded into masters and agents. Each sync waits a millisecond for each byte of the file DELAY_FILE, if it exists. */
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

#define STEP_MS 50

static int delayed(long call, int descriptor) {
  struct stat delay;
  for (off_t waited = 0; stat(DELAY_FILE, &delay) == 0 && waited < delay.st_size; waited += STEP_MS)
    usleep(STEP_MS * 1000);
  return (int)syscall(call, descriptor);
}

int fsync(int descriptor) { return delayed(SYS_fsync, descriptor); }

int fdatasync(int descriptor) { return delayed(SYS_fdatasync, descriptor); }
