# Converts QEMU's options, one per line, into "KIND VALUE" lines for confcheck. Source: qemu(1).

# Parses KEY=VALUE,... into the array `key`. A doubled comma is a literal comma.
function read_keys(text,    parts, count, at, name) {
    split("", key)
    gsub(/,,/, "\n", text)
    count = split(text, parts, ",")
    for (at = 1; at <= count; at++) {
        gsub(/\n/, ",", parts[at])
        name = parts[at]
        sub(/=.*/, "", name)
        key[name] = substr(parts[at], length(name) + 2)
    }
}

function drive(file) {
    if (file == "" && key["media"] == "cdrom") return
    if (file == "" || file ~ /^[a-z+]+:/) {
        print "fault \"" $0 "\" names no file, and only files are replicated: give it file=IMAGE"
    } else if (key["media"] == "cdrom" || key["if"] == "pflash" && key["readonly"] == "on") {
        print "file " file
    } else {
        print (key["format"] ~ /^(raw|qcow2)$/ ? key["format"] : "image") " " file
        if (key["cache"] == "unsafe" || value ~ /(cache\.no-flush|snapshot)(=on|=yes|=true|,|$)/)
            print "unsafe " file
    }
}

{
    value = $0
    sub(/^[^ \t]*[ \t]*/, "", value)
    read_keys(value)
}

!/^-/ || /\\$/ || $1 != "-append" && value ~ /(^|[ \t])-[a-z]+([ \t]|$)/ {
    print "fault \"" $0 "\": write one option a line, without the program, quotes and \\"
    next
}
$1 == "-drive" { drive(key["file"] key["file.filename"]) }
$1 == "-tpmdev" { print "loss the state of the TPM is outside of QEMU and cannot be checked" }
$1 == "-snapshot" { print "unsafe each disk" }
$1 ~ /^-(cdrom|kernel|initrd|bios)$/ { print "file " value }
$1 ~ /^-(virtfs|fsdev)$/ { print (key["readonly"] == "on" ? "file " : "data ") key["path"] }
$1 ~ /^-(netdev|nic|net)$/ && ("br" in key || "bridge" in key) {
    print "bridge " ("br" in key ? key["br"] : "br0")
}
$1 ~ /^-([hf]d[a-d]|sd|pflash|mtdblock|blockdev|readconfig)$/ {
    print "fault disks of " $1 " cannot be checked: write -drive file=IMAGE,format=FORMAT"
}
$1 ~ /^-(accel|enable-kvm|daemonize|pidfile|nographic|no-shutdown)$/ || "accel" in key {
    print "fault the module decides on \"" $0 "\": remove it"
}
