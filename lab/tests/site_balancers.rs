//! Tests the files and commands of examples/load-balancers. The real load balancers run on full
//! servers in front of a mirror and a farm. Needs root, HAProxy, keepalived, nginx, curl and socat.

use std::{
    assert_matches,
    collections::BTreeSet,
    fs,
    io::{self, BufRead, BufReader, Read, Write},
    net::TcpStream,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use havre_lab::machines::{
    Lab,
    servers::{ServerSpec, Servers},
};

use crate::{
    need,
    support::{http_code, program},
};

const MACHINES: [&str; 5] = ["node1", "node2", "witness", "balancer1", "balancer2"];
const BALANCERS: [usize; 2] = [3, 4];
/// The service ports of the mirror (`DB`) and of the farm (`WEB`).
const DB: u16 = 5432;
const WEB: u16 = 80;
/// The size of a download. It exceeds all buffers between nginx and the client, so the download
/// cannot finish until the client reads it.
const DOWNLOAD_BYTES: u64 = 64 << 20;
const LIMIT: Duration = Duration::from_secs(90);

const UNIT: &str = "[Service]\nExecStart=/usr/sbin/nginx -c /etc/%i.conf\n";

fn source(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(path)
}

/// Returns a file from `examples`, with the laboratory's addresses and network interface
/// substituted.
fn example(path: &str) -> String {
    let address = |machine| Lab::machine_v4(0, machine).to_string();
    fs::read_to_string(source("examples").join(path))
        .expect("an example")
        .replace("192.0.2.100", &Lab::virtual_v4(0).to_string())
        .replace("192.0.2.11", &address(0))
        .replace("192.0.2.12", &address(1))
        .replace("${node1}", &address(0))
        .replace("${node2}", &address(1))
        .replace("${witness}", &address(2))
        .replace("eth0", "net0")
}

/// Returns the README's shell block that contains `words`.
fn commands(words: &str) -> String {
    let page = example("load-balancers/README.md");
    let mut blocks = page.split("```").filter_map(|block| block.strip_prefix("sh\n"));
    blocks.find(|block| block.contains(words)).expect("the README says how").to_owned()
}

struct BalancedSite(Servers);

impl BalancedSite {
    #[track_caller]
    fn shell(&self, machine: usize, script: &str) -> String {
        self.0.shell(machine, &format!("cd /srv\n{script}")).expect(script)
    }

    fn write(&self, machine: usize, path: &str, text: impl AsRef<[u8]>) {
        fs::write(self.0.path(machine, path), text).expect(path);
    }

    /// Forms the cluster from the `cluster.xml` template of the cloud examples.
    fn form_cluster(&self) {
        for machine in 0..3 {
            self.0.install_program(machine).expect("it is installed");
        }
        self.write(0, "/srv/cluster.xml", example("clouds/cluster/cluster.xml.tftpl"));
        self.shell(
            0,
            "havre cluster init --config cluster.xml --node node1; systemctl start havre",
        );
        for (machine, unit) in [(1, "havre"), (2, "havre-witness")] {
            let bundle = format!("/srv/havre-{}.bundle", MACHINES[machine]);
            self.write(machine, &bundle, fs::read(self.0.path(0, &bundle)).expect("a bundle"));
            self.shell(machine, &format!("havre cluster join {bundle}; systemctl start {unit}"));
        }
    }

    /// Installs a module that protects an nginx. The nginx puts its node's name in a response
    /// header. The module is a copy of the shipped module `template`, without the `<vip>` element.
    fn protect(&self, module: &str, port: u16, template: &str, values: &str) {
        for node in [0, 1] {
            let configuration = format!(
                "daemon off; pid /run/{module}.pid; events {{}}
                 http {{ keepalive_timeout 1h; add_header Node {};
                         server {{ listen {port}; root /srv; }} }}",
                MACHINES[node]
            );
            self.write(node, &format!("/etc/{module}.conf"), configuration);
            self.write(node, "/etc/systemd/system/site@.service", UNIT);
            self.shell(node, &format!("touch empty; truncate -s {DOWNLOAD_BYTES} download"));
        }
        let copied = std::process::Command::new("cp")
            .arg("-rL")
            .args([source("modules").join(template), self.0.path(0, "/srv")])
            .status();
        assert!(copied.expect("cp runs").success());
        self.shell(0, &format!(
            r#"sed -i '/<vip>/,/<.vip>/d; s/timeout="5000"/timeout="4000"/' {template}/conf/*.xml
            havre module package --from {template} {module}.safe
            havre module install {module}.safe --set VIRTUAL_IP=127.0.0.1 \
                --set SERVICES=site@{module} {values}
            havre module config -m {module}"#));
    }

    fn start_balancers(&self) {
        for machine in BALANCERS {
            for name in ["haproxy.cfg", "keepalived.conf"] {
                self.write(
                    machine,
                    &format!("/srv/{name}"),
                    example(&format!("load-balancers/{name}")),
                );
            }
            self.shell(machine, &commands("systemctl"));
        }
    }

    /// Sends a request to the balancers' virtual IP address. Returns the name of the node that
    /// replied, and the connection with the body still unread.
    fn get(&self, port: u16, path: &str) -> io::Result<(String, BufReader<TcpStream>)> {
        let (address, timeout) = ((Lab::virtual_v4(0), port).into(), Duration::from_secs(2));
        let mut stream =
            self.0.lab().as_client(|| TcpStream::connect_timeout(&address, timeout))?;
        stream.set_read_timeout(Some(timeout))?;
        stream.write_all(format!("GET {path} HTTP/1.1\r\nhost: site\r\n\r\n").as_bytes())?;
        let (mut reader, mut head) = (BufReader::new(stream), String::new());
        while reader.read_line(&mut head)? > "\r\n".len() {}
        reader.get_ref().set_read_timeout(Some(LIMIT))?;
        match head.to_lowercase().lines().find_map(|line| line.strip_prefix("node: ")) {
            Some(node) if http_code(&head) == Some(200) => Ok((node.to_owned(), reader)),
            _ => Err(io::Error::other(head)),
        }
    }

    #[track_caller]
    fn wait<T>(&self, what: &str, mut probe: impl FnMut() -> Option<T>) -> T {
        let began = Instant::now();
        while began.elapsed() < LIMIT {
            if let Some(found) = probe() {
                println!("{:5.1} s until {what}", began.elapsed().as_secs_f64());
                return found;
            }
            std::thread::sleep(Duration::from_millis(100));
        }
        for (machine, name) in MACHINES.iter().enumerate() {
            let journal = self.0.shell(machine, "journalctl -n 25 --no-pager");
            println!("{name}:\n{}", journal.unwrap_or_default());
        }
        panic!("never: {what}");
    }

    /// Waits until ten consecutive requests succeed. Each node in `nodes` must serve at least one
    /// of them, and no other node may serve any.
    #[track_caller]
    fn served_by(&self, port: u16, nodes: &[&str], when: &str) {
        self.wait(&format!("{nodes:?} serve port {port}, {when}"), || {
            let answers = (0..10).map(|_| Some(self.get(port, "/empty").ok()?.0));
            answers.collect::<Option<BTreeSet<_>>>().filter(|found| found.iter().eq(nodes))
        });
    }

    /// Waits until exactly one balancer holds the virtual IP, and returns that balancer.
    fn holder(&self) -> usize {
        let ask = format!("ip -o address show to {}", Lab::virtual_v4(0));
        self.wait("one balancer has the address", || {
            match BALANCERS.map(|machine| self.shell(machine, &ask).contains("inet")) {
                [true, false] => Some(BALANCERS[0]),
                [false, true] => Some(BALANCERS[1]),
                _ => None,
            }
        })
    }

    fn drain_node1(&self) {
        let (_, download) = self.wait("node1 sends a download", || {
            self.get(WEB, "/download").ok().filter(|(node, _)| node == "node1")
        });
        let drain = commands("state drain");
        for machine in BALANCERS {
            self.shell(machine, &drain);
        }
        self.served_by(WEB, &["node2"], "node1 being drained");
        let table = self.shell(self.holder(), &commands("show stat"));
        assert!(table.contains("web,node1,1,DRAIN"), "{table}");
        let received = io::copy(&mut download.take(DOWNLOAD_BYTES), &mut io::sink());
        assert_eq!(received.expect("the download continues"), DOWNLOAD_BYTES);
        for machine in BALANCERS {
            self.shell(machine, &drain.replace("drain", "ready"));
        }
        self.served_by(WEB, &["node1", "node2"], "after the drain");
    }

    /// Stops the module on node1 but leaves an nginx running there. This shows that HAProxy uses
    /// Havre's health check, and does not just probe the application's port.
    fn stop_farm_on_node1(&self) {
        self.shell(0, "havre stop -m web; havre waitstate -m web STOP; systemctl start site@web");
        for machine in BALANCERS {
            self.wait("HAProxy has Havre's 404", || {
                let table = self.shell(machine, "echo show stat | socat stdio /run/haproxy.sock");
                table
                    .lines()
                    .any(|row| row.starts_with("web,node1,") && row.contains("L7STS,404"))
                    .then_some(())
            });
        }
        self.served_by(WEB, &["node2"], "with a stray nginx on node1");
        self.shell(0, "systemctl stop site@web; havre start -m web");
        self.served_by(WEB, &["node1", "node2"], "after the start");
    }
}

#[test]
fn clients_follow_a_switchover_a_drain_and_the_failures_of_a_node_and_a_balancer() {
    need::servers();
    need::programs(&["haproxy", "keepalived", "nginx", "curl", "socat"]);
    let directory = tempfile::tempdir().expect("a temporary directory");
    let spec = ServerSpec { data: vec!["/srv/data".into()], ..ServerSpec::default() };
    let servers = Servers::boot(directory.path(), program(), &MACHINES, &spec).expect("they boot");
    let mut site = BalancedSite(servers);
    site.form_cluster();
    site.start_balancers();
    site.protect("db", DB, "mirror", "--set DIRECTORY=/srv/data");
    site.protect("web", WEB, "farm", "");
    site.shell(0, "havre prim -m db; havre start -m web");
    site.shell(1, "havre second -m db; havre start -m web");
    site.served_by(DB, &["node1"], "at first");
    site.served_by(WEB, &["node1", "node2"], "at first");

    site.shell(0, "timeout 90 havre waitstate -m db PRIM; havre swap -m db");
    site.served_by(DB, &["node2"], "after the switchover");
    site.drain_node1();
    site.stop_farm_on_node1();

    site.shell(0, "timeout 90 havre waitstate -m db SECOND");
    let (_, mut idle) = site.wait("a client is connected", || site.get(DB, "/empty").ok());
    site.0.power_off(1).expect("it dies");
    site.served_by(DB, &["node1"], "after the primary's death");
    site.served_by(WEB, &["node1"], "after that");
    let end = idle.read(&mut [0]).map_err(|error| error.kind());
    assert_matches!(end, Ok(0) | Err(io::ErrorKind::ConnectionReset), "it hangs: {end:?}");

    let first = site.holder();
    site.shell(first, "systemctl kill --signal STOP haproxy");
    site.served_by(DB, &["node1"], "while a HAProxy hangs");
    let second = site.holder();
    assert_ne!(first, second);
    site.shell(first, "systemctl kill --signal CONT haproxy");

    site.0.power_off(second).expect("it dies");
    site.served_by(DB, &["node1"], "after a balancer's death");
    site.served_by(WEB, &["node1"], "after that");
}
