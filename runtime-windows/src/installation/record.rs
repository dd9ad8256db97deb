//! Remembers what the machine was like before an installation. Each step of an installation is a
//! separate process, so the record is kept in the registry.

use std::io;

use windows_sys::Win32::System::Registry::REG_OPTION_VOLATILE;

use crate::win32::registry::RegistryKey;

/// The key is volatile, so that a record does not outlive a reboot, after which it would be wrong.
const KEY: &str = r"SOFTWARE\HavreInstallation";
const NAMES: [&str; 3] = ["HadService", "ServiceRan", "HadRule"];

pub struct InstallationRecord {
    pub had_service: bool,
    pub service_ran: bool,
    pub had_rule: bool,
}

impl InstallationRecord {
    pub fn save(&self) -> io::Result<()> {
        let key = RegistryKey::create(KEY, REG_OPTION_VOLATILE)?;
        let mut values = NAMES.into_iter().zip([self.had_service, self.service_ran, self.had_rule]);
        values.try_for_each(|(name, value)| key.set_number(name, value.into()))
    }

    /// Returns `None` if no installation has begun.
    pub fn load() -> io::Result<Option<Self>> {
        let key = RegistryKey::create(KEY, REG_OPTION_VOLATILE)?;
        Ok(match NAMES.map(|name| key.number(name).map(|number| number != 0)) {
            [Ok(had_service), Ok(service_ran), Ok(had_rule)] => {
                Some(Self { had_service, service_ran, had_rule })
            }
            _ => None,
        })
    }

    pub fn forget() -> io::Result<()> {
        match RegistryKey::delete(KEY) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            deleted => deleted,
        }
    }
}
