/* A stand-in for netsh, whose version in wine does nothing. It keeps one firewall rule, as the
 * command line that last changed it, in the file c:\rule. It rejects the address "nowhere". */
#include <stdio.h>
#include <string.h>
#include <windows.h>

int main(int count, char **words) {
    const char *verb = count > 3 ? words[3] : "", *line = GetCommandLineA();
    int exists = GetFileAttributesA("c:\\rule") != INVALID_FILE_ATTRIBUTES;
    if (!strcmp(verb, "show")) return !exists;
    if (!strcmp(verb, "delete")) return remove("c:\\rule") != 0;
    if (strstr(line, "nowhere") || strcmp(verb, exists ? "set" : "add")) return 1;
    FILE *rule = fopen("c:\\rule", "w");
    return !rule || fputs(strstr(line, verb), rule) < 0 || fclose(rule);
}
