#!/bin/sh
# The application that runs in test guests and containers: a CGI program for busybox's httpd.
# "numbers?7" stores 7 durably in /data, and "numbers" lists all stored numbers. A last line of
# "done" indicates success.

printf 'Content-Type: text/plain\r\n\r\n'
cd /data/numbers || exit
case $QUERY_STRING in
    '') cat ./* 2>/dev/null ;;
    *[!0-9]*) exit ;;
    *) echo "$QUERY_STRING" >"$QUERY_STRING" && sync "$QUERY_STRING" . || exit ;;
esac
echo "done"
