/* Answers the commands that packaging runs on a program. The compiler's arguments define VERSION. */
#include <stdio.h>
#include <string.h>
#include <unistd.h>

int main(int count, char **arguments) {
    if (count == 3 && strcmp(arguments[1], "man") == 0) {
        return execlp("sh", "sh", "-c", "mkdir -p \"$0\" && echo page >\"$0/callboard.1\"", arguments[2], (char *)NULL);
    }
    puts("callboard " VERSION " (0123abcd)");
    return 0;
}
