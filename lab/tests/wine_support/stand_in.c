/* Stands in for havre.exe in the set-up's job, because wine cannot mount a virtual disk. `volume
   adopt` prints a line of progress, and succeeds when the file C:\go exists. Any other command
   succeeds at once. */
#include <stdio.h>
#include <string.h>
#include <windows.h>

int main(int count, char **words) {
    if (count > 1 && strcmp(words[1], "volume") == 0) {
        puts("copied 1.2 MiB of 3.0 MiB");
        fflush(stdout);
        while (GetFileAttributesA("C:\\go") == INVALID_FILE_ATTRIBUTES) Sleep(100);
    }
    return 0;
}
