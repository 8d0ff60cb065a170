// Linked into the static binary. A static glibc would load the name service modules that the host's
// nsswitch.conf lists, and crash if they were built for another glibc. These services are built in.
#include <nss.h>

__attribute__((constructor)) static void use_built_in_name_services(void) {
    __nss_configure_lookup("hosts", "files dns");
    __nss_configure_lookup("passwd", "files");
}
