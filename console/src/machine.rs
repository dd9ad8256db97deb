//! What the set-up needs of the operating system. Every call may block for some seconds.

use std::{
    io,
    net::{IpAddr, SocketAddr},
    path::Path,
};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

pub trait SetupMachine: Sync {
    /// The addresses at which other machines may reach this one.
    fn addresses(&self) -> Vec<IpAddr>;

    /// Whether an address could be a virtual one here.
    fn address_use(&self, address: IpAddr) -> io::Result<AddressUse>;

    /// Free bytes on the file system of a folder.
    fn room(&self, folder: &Path) -> io::Result<u64>;

    /// All bytes of the file system of a folder. Asked only on systems without `df`.
    fn capacity(&self, _folder: &Path) -> io::Result<u64> {
        Err(io::ErrorKind::Unsupported.into())
    }

    /// What a program prints when it is asked for its version with this option.
    fn version(&self, program: &str, option: &str) -> io::Result<String>;

    /// `None`: there is no such service.
    fn service(&self, name: &str) -> io::Result<Option<ServiceFacts>>;

    /// Keeps a service from starting with the machine. It runs on.
    fn disable(&self, service: &str) -> io::Result<()>;

    fn stop(&self, service: &str) -> io::Result<()>;
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum AddressUse {
    Free,
    /// This machine or another one has it.
    Taken,
    /// It is no address for a host of this machine's networks.
    Outside,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct ServiceFacts {
    pub starts_at_boot: bool,
    pub runs: bool,
    /// Where its main process takes TCP connections.
    pub listens: Vec<SocketAddr>,
}
