//! Answers the queries of the console's set-up wizard on Windows: addresses, free space and
//! services.

use std::{
    io::{self, Read, Seek},
    net::IpAddr,
    path::Path,
    process::{Command, Stdio},
    ptr::null_mut,
    time::Duration,
};

use havre_console::{AddressUse, ServiceFacts, SetupMachine};
use havre_runtime::system::vip::{DuplicateDetection, is_for_others, is_host};
use windows_service::service::{ServiceAccess, ServiceStartType, ServiceState};
use windows_sys::Win32::{
    Storage::FileSystem::GetDiskFreeSpaceExW, System::Services::SERVICE_DEMAND_START,
};

use crate::{
    network::{IpHelper, NetworkStack, connections},
    process::{
        self,
        job::Job,
        manager::{self, plain},
    },
    win32::{check, codepage, wide},
};

/// The timeout for a program or a service. Another node may be waiting for the result, so this
/// timeout is shorter than that node's timeout for a reply.
const LIMIT: Duration = Duration::from_secs(12);
const VERSION_BYTES_MAX: u64 = 4096;

pub(crate) struct WindowsMachine;

impl SetupMachine for WindowsMachine {
    fn addresses(&self) -> Vec<IpAddr> {
        let all = IpHelper.read().into_iter().flat_map(|network| network.addresses);
        // Windows assigns an address in 169.254.0.0/16 to every interface that has no network.
        let is_self_assigned = |addr: &IpAddr| matches!(addr, IpAddr::V4(v4) if v4.is_link_local());
        all.map(|own| own.addr)
            .filter(|addr| is_for_others(addr) && !is_self_assigned(addr))
            .collect()
    }

    fn address_use(&self, address: IpAddr) -> io::Result<AddressUse> {
        let network = IpHelper.read()?;
        if network.find(address).is_some() {
            return Ok(AddressUse::Taken);
        }
        let near = network.beside(address, None);
        let near = near.filter(|own| is_for_others(&address) && is_host(address, own.prefix));
        let Some(near) = near else { return Ok(AddressUse::Outside) };
        let claimant = IpHelper.claimant(near.nic, address, DuplicateDetection::Thorough)?;
        Ok(claimant.map_or(AddressUse::Free, |_| AddressUse::Taken))
    }

    fn room(&self, folder: &Path) -> io::Result<u64> {
        let (folder, mut free) = (wide(folder), 0);
        // SAFETY: the name is zero-terminated, and the other two output pointers may be null.
        check(unsafe { GetDiskFreeSpaceExW(folder.as_ptr(), &mut free, null_mut(), null_mut()) })?;
        Ok(free)
    }

    fn capacity(&self, folder: &Path) -> io::Result<u64> {
        let (folder, mut all) = (wide(folder), 0);
        // SAFETY: the name is zero-terminated, and the other two output pointers may be null.
        check(unsafe { GetDiskFreeSpaceExW(folder.as_ptr(), null_mut(), &mut all, null_mut()) })?;
        Ok(all)
    }

    fn version(&self, program: &str, option: &str) -> io::Result<String> {
        let (job, mut output) = (Job::new()?, tempfile::tempfile()?);
        let mut command = Command::new(program);
        command.arg(option).stdin(Stdio::null());
        command.stdout(output.try_clone()?).stderr(output.try_clone()?);
        let code = process::exit_code(&mut job.spawn(&mut command, None)?, Some(LIMIT));
        job.terminate()?;
        if code? != Some(0) {
            return Err(io::Error::other(format!("`{program} {option}` failed or timed out")));
        }
        let mut printed = Vec::new();
        output.rewind()?;
        output.take(VERSION_BYTES_MAX).read_to_end(&mut printed)?;
        Ok(codepage::decode(&printed).trim().lines().next().unwrap_or_default().to_owned())
    }

    fn service(&self, name: &str) -> io::Result<Option<ServiceFacts>> {
        let service = match manager::open(name, ServiceAccess::QUERY_CONFIG) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            opened => opened?,
        };
        let status = service.query_status().map_err(plain)?;
        let start = service.query_config().map_err(plain)?.start_type;
        Ok(Some(ServiceFacts {
            starts_at_boot: start == ServiceStartType::AutoStart,
            runs: status.current_state != ServiceState::Stopped,
            listens: status.process_id.map(connections::listening).unwrap_or_default(),
        }))
    }

    fn disable(&self, service: &str) -> io::Result<()> {
        manager::set_start_type(service, SERVICE_DEMAND_START)
    }

    fn stop(&self, service: &str) -> io::Result<()> {
        manager::stop(service, LIMIT)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_machine_reports_its_addresses_free_space_and_services() {
        let used = |text: &str| WindowsMachine.address_use(text.parse().expect("an address")).ok();
        assert_eq!(used("127.0.0.1"), Some(AddressUse::Taken));
        assert_eq!(used("127.0.0.9"), Some(AddressUse::Outside));
        assert_ne!(WindowsMachine.room(&std::env::temp_dir()).expect("a disk"), 0);
        assert!(WindowsMachine.service("no such service").expect("asked").is_none());
        assert!(WindowsMachine.service("RpcSs").expect("asked").is_some());
    }
}
