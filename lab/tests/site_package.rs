//! Tests a third-party module that was written for SafeKit, with SafeKit's file layout and
//! commands. It must install, run and fail over without any edit. Needs root.
//!
//! The module's application increments a counter in a replicated file, and syncs the file after
//! every increment.

use std::{collections::BTreeMap, fs, path::Path, time::Duration};

use havre_core::status::State;
use havre_runtime::packages::archive::{Package, PackedFile};

use crate::{
    need,
    site::{LIMIT, OperatedCluster},
};

/// The configuration as SafeKit's wizard writes it, with a leading comment, legacy attributes and
/// macros.
const USERCONFIG: &str = r#"<!-- counter: a module of the Example Company -->
<!DOCTYPE safe>
<safe>
  <macro name="VIRTUAL_IP" value="10.77.0.100"/>
  <macro name="COUNTER_DIR" value="DIRECTORY"/>
  <macro name="SERVICES" value="counterd"/>
  <service mode="mirror" defaultprim="alone" maxloop="3" loop_interval="24" failover="on">
    <heart pulse="100ms" timeout="4000">
      <heartbeat name="net0" ident="flow"></heartbeat>
    </heart>
    <vip>
      <interface_list>
        <interface check="on" arpreroute="on">
          <real_interface>
            <virtual_addr addr="%VIRTUAL_IP%" where="one_side_alias" check="on"/>
          </real_interface>
        </interface>
      </interface_list>
    </vip>
    <rfs async="second" acl="off" nbrei="3">
      <replicated dir="%COUNTER_DIR%" mode="read_only"/>
    </rfs>
    <errd polltimer="10">
      <proc name="counterd" atleast="1" action="restart" class="prim"/>
    </errd>
    <check>
      <custom ident="counts" when="prim" exec="watch_counter" arg="1" action="restart"/>
    </check>
    <user nicestoptimeout="60" forcestoptimeout="60" logging="userlog">
      <var name="SERVICES" value="%SERVICES%"/>
      <var name="COUNTER_DIR" value="%COUNTER_DIR%"/>
    </user>
  </service>
</safe>
"#;

const PRESTART: &str = r#"#!/bin/sh
# The application must not run before the module has chosen its role.
echo "prestart $*"
"$SAFEUSERBIN/stop_prim" "$@"
"$SAFEUSERBIN/stop_prim" force "$@"
exit 0
"#;

const START: &str = r#"#!/bin/sh
res=0
$SAFE/safekit printi "start_prim: $SERVICES begins ($SAFEMODULE, $1 to $2, $3)"
[ -r "$SAFEUSERCONF/safeconf.xml" ] && [ -d "$SAFEVAR" ] || res=1
grep -q "replicated dir=\"$COUNTER_DIR\"" "$SAFEUSERCONF/safeconf.xml" || res=2
# Run a program from SAFEBIN, with an argument that looks like an option.
answer=`$SAFE/safekit -r safekit level -m $SAFEMODULE` || res=3
case "$answer" in *Havre*) ;; *) res=4 ;; esac
$SAFE/safekit get -m $SAFEMODULE -r custom.counts >/dev/null || res=5
cp "$SAFEUSERBIN/counterd.in" "$SAFEUSERVAR/counterd" && chmod 755 "$SAFEUSERVAR/counterd" || res=6
if [ $res -ne 0 ]; then
  $SAFE/safekit printe "start_prim failed with $res"
  $SAFE/safekit stop -i "start_prim"
  exit $res
fi
COUNTER_DIR=$COUNTER_DIR "$SAFEUSERVAR/counterd" </dev/null >/dev/null 2>&1 &
echo $! > "$SAFEUSERVAR/counterd.pid"
exit 0
"#;

const STOP: &str = r#"#!/bin/sh
if [ "$1" = force ]; then signal=KILL; shift; else signal=TERM; fi
pid=`cat "$SAFEUSERVAR/counterd.pid" 2>/dev/null`
[ -z "$pid" ] && exit 0
kill -$signal $pid 2>/dev/null && $SAFE/safekit printi "stop_prim: counterd stopped ($signal)"
[ $signal = KILL ] && rm -f "$SAFEUSERVAR/counterd.pid"
# SafeKit ignores the exit status of a stop script.
exit 1
"#;

const COUNTERD: &str = r#"#!/bin/sh
cd "$COUNTER_DIR" || exit 1
n=`cat count 2>/dev/null || echo 0`
while :; do
  n=`expr $n + 1`
  echo $n > count.new && sync count.new && mv count.new count && sync . || exit 1
  sleep 0.05
done
"#;

const WATCH: &str = r#"#!/bin/sh
# The first argument is the period in seconds. SafeKit appends the module's name.
while :; do
  if [ -f "$COUNTER_DIR/broken" ]; then state=down; else state=up; fi
  $SAFE/safekit set -m $SAFEMODULE -r custom.counts -v $state -i watch_counter
  sleep $1
done
"#;

fn safekit_package(directory: &Path) -> Vec<u8> {
    let userconfig = USERCONFIG.replace("DIRECTORY", &directory.display().to_string());
    // Pack the module as Windows tools do: without file permissions, and with a single top-level
    // folder.
    let files = [
        ("conf/userconfig.xml", userconfig.as_str()),
        ("bin/prestart", PRESTART),
        ("bin/start_prim", START),
        ("bin/stop_prim", STOP),
        ("bin/counterd.in", COUNTERD),
        ("bin/watch_counter", WATCH),
        ("web/index.html", "<html/>"),
        ("manifest.xml", "<manifest/>"),
    ];
    let file = |(name, text): (&str, &str)| {
        let file = PackedFile { bytes: text.as_bytes().to_vec(), executable: false };
        (format!("counter/{name}"), file)
    };
    let files: BTreeMap<String, PackedFile> = files.into_iter().map(file).collect();
    Package { files, notices: Vec::new() }.to_zip().expect("small")
}

fn count(site: &OperatedCluster, number: usize) -> u64 {
    let file = site.cluster.lab().machine(number).disk(0).join("count");
    fs::read_to_string(file).ok().and_then(|text| text.trim().parse().ok()).unwrap_or(0)
}

fn wait_for_increments(site: &OperatedCluster, number: usize) -> u64 {
    let (first, begun) = (count(site, number), std::time::Instant::now());
    while count(site, number) < first + 5 {
        assert!(begun.elapsed() < LIMIT, "stands at {first}:\n{}", site.log(number, "counter"));
        std::thread::sleep(Duration::from_millis(20));
    }
    count(site, number)
}

#[test]
fn a_safekit_package_installs_runs_and_fails_over_unedited() {
    need::root();
    need::programs(&["pgrep"]);
    let mut site = OperatedCluster::bare(&["counter-data"]);
    let safe = site.path("counter.safe");
    fs::write(&safe, safekit_package(&site.path("counter-data"))).expect("writes");
    site.does(0, &format!("config check {}", safe.display()));
    site.does(0, &format!("module install {}", safe.display()));
    site.does(0, "config -m counter");
    site.does(0, "prim -m counter");
    site.reaches(0, "counter", &[State::Alone]);
    site.commands(1, "second -m counter");
    assert_eq!(site.whole("counter"), 0);
    wait_for_increments(&site, 0);
    let log = site.log(0, "counter");
    assert!(log.contains("start_prim: counterd begins (counter, "), "{log}");

    // The module is restarted when its checker fails, and also when its process dies.
    let restarted_by = |fault: &str| {
        let starts = site.status(0, "counter").starts;
        site.shell(0, fault);
        let begun = std::time::Instant::now();
        while site.status(0, "counter").starts <= starts {
            assert!(begun.elapsed() < LIMIT, "{fault}: {}", site.log(0, "counter"));
            std::thread::sleep(Duration::from_millis(20));
        }
        site.reaches(0, "counter", &[State::Prim]);
    };
    let broken = site.path("counter-data/broken");
    restarted_by(&format!("touch {}", broken.display()));
    site.shell(0, &format!("rm {}", broken.display()));
    wait_for_increments(&site, 0);
    let pid = site.cluster.state_dir(0).join("var/counter/counterd.pid");
    restarted_by(&format!("kill -9 $(cat {})", pid.display()));

    // After the primary fails, the counter must continue from its last value.
    let before = wait_for_increments(&site, 0);
    site.cluster.power_off(0).expect("the machine can be killed");
    site.reaches(1, "counter", &[State::Alone]);
    let after = wait_for_increments(&site, 1);
    assert!(after > before, "{after} after {before}");
    site.cluster.revive(0).expect("the machine starts again");
    site.answers(0);
    site.does(0, "start -m counter");
    assert_eq!(site.whole("counter"), 1);
    site.commands(0, "swap -m counter");
    site.reaches(0, "counter", &[State::Prim]);
    assert!(wait_for_increments(&site, 0) > after);
    for number in [1, 0] {
        site.does(number, "stop -m counter");
        site.reaches(number, "counter", &[State::Stop]);
    }
    // No process of the module may be left.
    let gone = "for i in $(seq 100); do pgrep -x counterd || exit 0; sleep 0.1; done; exit 1";
    site.shell(0, gone);
}
