// A library for LD_PRELOAD that adapts i2pd to the public profile. ../DESIGN.md has the reasons.
//
// It turns Nagle's algorithm off. It also corrupts the share $TUNNEL_LOSS of the tunnel messages
// in transit, so that their tunnel's endpoint drops them.

#define _GNU_SOURCE
#include <dlfcn.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <stdlib.h>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <unistd.h>

// The bytes of a tunnel message that each hop encrypts in one call.
enum { tunnel_data_size = 1008 };

typedef int encrypt_update(void *context, unsigned char *out, int *out_size, const unsigned char *in, int size);

static encrypt_update *original;
static double loss;

__attribute__((constructor)) static void start(void) {
	original = (encrypt_update *)dlsym(RTLD_NEXT, "EVP_EncryptUpdate");
	const char *setting = getenv("TUNNEL_LOSS");
	if (setting != NULL) {
		loss = atof(setting);
	}
	srandom((unsigned)getpid());
}

int EVP_EncryptUpdate(void *context, unsigned char *out, int *out_size, const unsigned char *in, int size) {
	int result = original(context, out, out_size, in, size);
	if (size == tunnel_data_size && out != NULL && (double)random() < loss * RAND_MAX) {
		out[size - 1] ^= 1;
	}
	return result;
}

// Accepted connections inherit the option from their listener.
int socket(int domain, int type, int protocol) {
	int fd = (int)syscall(SYS_socket, domain, type, protocol);
	if (fd >= 0 && protocol == IPPROTO_TCP) {
		int on = 1;
		setsockopt(fd, IPPROTO_TCP, TCP_NODELAY, &on, sizeof on);
	}
	return fd;
}
