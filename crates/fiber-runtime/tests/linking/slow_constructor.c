/* A library whose constructor waits. */
#include <unistd.h>

int is_ready;

__attribute__((constructor)) static void prepare(void)
{
	usleep(20000);
	is_ready = 1;
}
