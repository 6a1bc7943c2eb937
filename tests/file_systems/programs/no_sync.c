// With LD_PRELOAD, the call that the macro CALL names succeeds and does nothing.
int CALL(int file) {
    (void)file;
    return 0;
}
