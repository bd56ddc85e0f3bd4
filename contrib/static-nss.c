/* Linked into the program by contrib/build-static.
 *
 * A static glibc still reads /etc/nsswitch.conf, and loads the modules that it names, such as myhostname or resolve.
 * They belong to the machine's glibc, which may be another release, and can crash the program. So use only the two
 * sources of host names that are built in. */
#include <nss.h>

__attribute__((constructor)) static void use_builtin_host_lookup(void) {
    __nss_configure_lookup("hosts", "files dns");
}
