//! Helpers for the site tests. They provide an empty cluster of two nodes and a witness, module
//! packages to install on it, and a client for web servers.

use std::{
    fs,
    io::{ErrorKind, Read, Write},
    net::{IpAddr, SocketAddr, TcpStream},
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use havre_lab::machines::{Lab, cluster::ClusterSpec};

use crate::site::{LIMIT, OperatedCluster};

/// Returns a free address in the laboratory's network, for use as a virtual IP address.
pub(crate) fn virtual_address(number: u8) -> IpAddr {
    let IpAddr::V4(first) = IpAddr::from(Lab::virtual_v4(0)) else { unreachable!("it is IPv4") };
    let [a, b, c, d] = first.octets();
    IpAddr::from([a, b, c, d + number])
}

impl OperatedCluster {
    /// Starts two nodes and a witness without any module. Each node gets a private copy of the
    /// directories in `own`, at the same path.
    pub(crate) fn bare(own: &[&str]) -> Self {
        let mut site = Self::build(|path| {
            // Applications run as other users, which must be able to enter the directory.
            fs::set_permissions(path, fs::Permissions::from_mode(0o755))
                .expect("the test owns the directory");
            ClusterSpec {
                nodes: vec!["node1".to_owned(), "node2".to_owned()],
                witness: true,
                networks: 1,
                own_directories: own.iter().map(|name| path.join(name)).collect(),
                ..ClusterSpec::default()
            }
        });
        site.cluster.start(2).expect("the witness starts");
        (0..2).for_each(|node| site.start(node));
        site
    }

    /// Packs a module from the source tree after applying `edits` to its `userconfig.xml`. Returns
    /// the path of the package.
    pub(crate) fn package(&self, module: &str, edits: &[(&str, &str)]) -> PathBuf {
        let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("../modules").join(module);
        let folder = self.path(&format!("edited-{module}"));
        for part in ["conf", "bin"] {
            fs::create_dir_all(folder.join(part)).expect("a new directory");
            for file in fs::read_dir(source.join(part)).expect("the module's files").flatten() {
                fs::copy(file.path(), folder.join(part).join(file.file_name())).expect("copies");
            }
        }
        let file = folder.join("conf/userconfig.xml");
        let mut text = fs::read_to_string(&file).expect("reads");
        for (from, to) in edits {
            assert!(text.contains(from), "{module}: nothing to edit: {from}");
            text = text.replace(from, to);
        }
        fs::write(&file, text).expect("writes");
        let safe = self.path(&format!("{module}.safe"));
        self.does(0, &format!("module package --from {} {}", folder.display(), safe.display()));
        safe
    }

    /// Fetches a page from a web server. The request comes from the laboratory's client network.
    /// Retries while the server does not respond.
    pub(crate) fn fetch(&self, server: SocketAddr, path: &str) -> std::io::Result<String> {
        let begun = Instant::now();
        loop {
            match self.cluster.lab().as_client(|| fetch(server, path)) {
                // Retry connection errors only. An error of kind `Other` means that the server
                // replied with a status other than 200.
                Err(error) if error.kind() != ErrorKind::Other && begun.elapsed() < LIMIT => {}
                done => return done,
            }
        }
    }
}

/// Fetches a page from a web server. Any status but 200 is an error of kind `Other`.
pub(crate) fn fetch(server: SocketAddr, path: &str) -> std::io::Result<String> {
    let limit = Duration::from_secs(2);
    let mut stream = TcpStream::connect_timeout(&server, limit)?;
    stream.set_read_timeout(Some(limit))?;
    stream.set_write_timeout(Some(limit))?;
    write!(stream, "GET {path} HTTP/1.0\r\n\r\n")?;
    let mut reply = String::new();
    stream.read_to_string(&mut reply)?;
    let (head, body) = reply.split_once("\r\n\r\n").unwrap_or((&reply, ""));
    if head.contains(" 200 ") {
        return Ok(body.to_owned());
    }
    Err(std::io::Error::other(head.lines().next().unwrap_or("nothing").to_owned()))
}
