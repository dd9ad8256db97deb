//! What the set-up needs from the operating system. Every call may block for a few seconds.

use std::{
    io,
    net::{IpAddr, SocketAddr},
    path::Path,
};

use havre_runtime::packages::InstalledModule;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

pub trait SetupMachine: Sync {
    /// Returns the addresses at which other machines can reach this machine.
    fn addresses(&self) -> Vec<IpAddr>;

    /// Checks whether an address could be used as a virtual IP address on this machine.
    fn address_use(&self, address: IpAddr) -> io::Result<AddressUse>;

    /// Returns the number of free bytes on the file system that holds `folder`.
    fn room(&self, folder: &Path) -> io::Result<u64>;

    /// Returns the total size, in bytes, of the file system that holds the folder. This is called
    /// only on systems without `df`.
    fn capacity(&self, _folder: &Path) -> io::Result<u64> {
        Err(io::ErrorKind::Unsupported.into())
    }

    /// Runs a program with the option that prints its version, and returns the output.
    fn version(&self, program: &str, option: &str) -> io::Result<String>;

    /// Returns facts about a service, or `None` if there is no such service.
    fn service(&self, name: &str) -> io::Result<Option<ServiceFacts>>;

    /// Returns the command names of the running processes.
    fn processes(&self) -> io::Result<Vec<String>> {
        Err(io::ErrorKind::Unsupported.into())
    }

    /// Disables the automatic start of a service at boot. It does not stop the service.
    fn disable(&self, service: &str) -> io::Result<()>;

    fn stop(&self, service: &str) -> io::Result<()>;

    /// Kills a module's application as a crash would, for a drill.
    fn kill_application(&self, _state_dir: &Path, _module: &InstalledModule) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum AddressUse {
    Free,
    /// This machine or another machine already uses the address.
    Taken,
    /// The address is not a valid host address in any network of this machine.
    Outside,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct ServiceFacts {
    pub starts_at_boot: bool,
    pub runs: bool,
    /// The addresses at which the service's main process accepts TCP connections.
    pub listens: Vec<SocketAddr>,
}
