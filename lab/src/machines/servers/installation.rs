//! Installs Havre on the servers of a laboratory, with the commands that an administrator would
//! use.

use std::fs;

use anyhow::Result;

use super::{CLIENT_NAME, SHARED, Servers};
use crate::machines::{Lab, cluster::WITNESS_NAME};

const UNITS: [(&str, &str); 2] = [
    ("havre.service", include_str!("../../../../runtime-linux/packaging/systemd/havre.service")),
    (
        "havre-witness.service",
        include_str!("../../../../runtime-linux/packaging/systemd/havre-witness.service"),
    ),
];

/// Returns a `cluster.xml` for the first machines of a laboratory. `names` lists the names of these
/// machines. The machine called [`WITNESS_NAME`] is the witness.
pub fn cluster_xml(names: &[&str], lans: &[String]) -> String {
    let lan = |(network, lan): (u8, &String)| {
        let nodes = names.iter().enumerate().filter(|(_, name)| **name != WITNESS_NAME);
        let node = |(number, name)| {
            format!("<node name=\"{name}\" addr=\"{}\"/>", Lab::machine_v4(network, number))
        };
        format!("<lan name=\"{lan}\">{}</lan>", nodes.map(node).collect::<String>())
    };
    let lans: String = (0..).zip(lans).map(lan).collect();
    let witness = names.iter().position(|name| *name == WITNESS_NAME);
    let witness = witness.map(|at| format!("<witness addr=\"{}\"/>", Lab::machine_v4(0, at)));
    format!("<cluster><lans>{lans}</lans>{}</cluster>", witness.unwrap_or_default())
}

impl Servers {
    /// Installs the laboratory's `havre` executable and its systemd units on a server, but enables
    /// nothing.
    ///
    /// # Errors
    /// Fails if the server is off.
    pub fn install_program(&self, number: usize) -> Result<()> {
        for (name, text) in UNITS {
            fs::write(self.shared().join(name), text)?;
        }
        let script = format!(
            "rm -f /usr/local/bin/havre; ln -sf /.lab/havre /usr/bin/havre\n\
             mv {SHARED}/havre*.service /lib/systemd/system/; systemctl daemon-reload"
        );
        self.shell(number, &script).map(drop)
    }

    /// Makes all servers members of one cluster. Starts their daemons and enables them at boot.
    ///
    /// # Errors
    /// Fails if one of the commands fails.
    pub fn form_cluster(&self) -> Result<()> {
        let names = (0..self.managers.len()).map(|number| self.name(number));
        let names: Vec<&str> = names.filter(|name| *name != CLIENT_NAME).collect();
        fs::write(self.shared().join("cluster.xml"), cluster_xml(&names, &self.spec.lans))?;
        for (number, name) in names.into_iter().enumerate() {
            self.install_program(number)?;
            let enter = match number {
                0 => format!("init --config cluster.xml --node {name}"),
                _ => format!("join havre-{name}.bundle"),
            };
            let unit = if name == WITNESS_NAME { "havre-witness" } else { "havre" };
            let script =
                format!("cd {SHARED}; havre cluster {enter}; systemctl enable --now {unit}");
            self.shell(number, &script)?;
            self.flush(number)?;
        }
        Ok(())
    }
}
