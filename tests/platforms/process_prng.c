/* bcryptprimitives.dll for Wine 8, which lacks it. Rust's library takes random bytes from this function. */

unsigned char SystemFunction036(void *buffer, unsigned long size); /* RtlGenRandom */

__declspec(dllexport) int ProcessPrng(void *buffer, unsigned long long size) {
    return SystemFunction036(buffer, size);
}
