//! The real network, accessed through Windows' IP Helper library.
//!
//! Without a driver, a program cannot send raw frames. This file therefore asks Windows to resolve
//! Ethernet addresses, which makes Windows send ARP requests or neighbour solicitations. These
//! requests detect another holder of an address. [`announcement`] announces an address.
//!
//! A resolution blocks for about 3 s if no host replies, so each one runs on its own thread.

use std::{
    collections::BTreeSet,
    ffi::{CStr, c_void},
    io,
    net::IpAddr,
    ptr::{null, null_mut},
    sync::{
        Once,
        mpsc::{Receiver, channel},
    },
    thread,
    time::Duration,
};

use havre_runtime::system::vip::DuplicateDetection;
use tokio::sync::Notify;
use tracing::warn;
use windows_sys::Win32::{
    Foundation::ERROR_NOT_FOUND,
    NetworkManagement::{
        IpHelper::{
            FreeMibTable, GetIfEntry2, GetIpForwardTable2, GetUnicastIpAddressTable, MIB_IF_ROW2,
            MIB_IPNET_ROW2, MIB_UNICASTIPADDRESS_ROW, NotifyIpInterfaceChange,
            NotifyUnicastIpAddressChange,
        },
        Ndis::IfOperStatusUp,
    },
    Networking::WinSock::{
        AF_INET, AF_INET6, AF_UNSPEC, IpDadStateDuplicate, IpDadStatePreferred,
        IpDadStateTentative, IpPrefixOriginManual, IpSuffixOriginManual, SOCKADDR_INET,
    },
};

use super::{
    AddressStanding, NetworkInterface, NetworkSnapshot, NetworkStack, NicAddress, connections,
};
use crate::win32::{self, from_wide, status};

const LIBRARY: &str = "iphlpapi.dll";
/// How long to wait for another holder to reply. A live host on a switched network replies within a
/// millisecond, but Windows' timers tick only every 16 ms.
const LISTEN_THOROUGH: Duration = Duration::from_millis(200);
const LISTEN_QUICK: Duration = Duration::from_millis(30);

/// Calls a function that allocates a table, copies the table's rows and frees the table.
macro_rules! rows {
    ($get:ident) => {{
        let mut table = null_mut();
        // SAFETY: the function allocates a table with `NumEntries` rows, and the table is freed
        // exactly once.
        unsafe {
            status($get(AF_UNSPEC, &mut table)).map(|()| {
                let first = &raw const (*table).Table;
                let rows = std::slice::from_raw_parts(first, (*table).NumEntries as usize).concat();
                FreeMibTable(table.cast());
                rows
            })
        }
    }};
}

// This module comes after the macro, because it uses the macro.
mod announcement;

#[derive(Debug, Clone, Copy)]
pub(crate) struct IpHelper;

impl NetworkStack for IpHelper {
    fn read(&self) -> io::Result<NetworkSnapshot> {
        let addresses: Vec<_> = rows!(GetUnicastIpAddressTable)?.iter().map(nic_address).collect();
        let mut indices: Vec<u32> = addresses.iter().map(|address| address.nic).collect();
        indices.sort_unstable();
        indices.dedup();
        Ok(NetworkSnapshot { nics: indices.into_iter().flat_map(nic).collect(), addresses })
    }

    fn claimant(
        &self,
        nic: u32,
        addr: IpAddr,
        look: DuplicateDetection,
    ) -> io::Result<Option<String>> {
        let listen = match look {
            DuplicateDetection::Thorough => LISTEN_THOROUGH,
            DuplicateDetection::Quick => LISTEN_QUICK,
        };
        Ok(resolve(nic, addr, None)?.recv_timeout(listen).ok())
    }

    fn add(&self, address: NicAddress) -> io::Result<()> {
        status(change(c"CreateUnicastIpAddressEntry", address)?)
    }

    fn remove(&self, address: NicAddress) -> io::Result<()> {
        match change(c"DeleteUnicastIpAddressEntry", address)? {
            ERROR_NOT_FOUND => Ok(()),
            code => status(code),
        }
    }

    fn announce(&self, NicAddress { nic, addr, .. }: NicAddress) -> io::Result<()> {
        announcement::send(nic, addr)
    }

    fn reset_connections(&self, addr: IpAddr) -> io::Result<()> {
        connections::reset(addr)
    }
}

/// Returns the next hops of an interface's routes.
pub(crate) fn routers(nic: u32) -> io::Result<BTreeSet<IpAddr>> {
    let routes = rows!(GetIpForwardTable2)?.into_iter().filter(|it| it.InterfaceIndex == nic);
    Ok(routes.map(|route| ip_of(&route.NextHop)).filter(|hop| !hop.is_unspecified()).collect())
}

pub(super) fn nic_row(index: u32) -> io::Result<MIB_IF_ROW2> {
    let mut row = MIB_IF_ROW2 { InterfaceIndex: index, ..Default::default() };
    // SAFETY: the row is valid and identifies the interface. The call fills in the rest.
    status(unsafe { GetIfEntry2(&mut row) }).map(|()| row)
}

fn nic(index: u32) -> io::Result<NetworkInterface> {
    let row = nic_row(index)?;
    Ok(NetworkInterface {
        index,
        name: from_wide(&row.Alias),
        has_link: row.OperStatus == IfOperStatusUp,
    })
}

fn nic_address(row: &MIB_UNICASTIPADDRESS_ROW) -> NicAddress {
    let standing = match row.DadState {
        state if state == IpDadStateTentative => AddressStanding::Tentative,
        state if state == IpDadStateDuplicate => AddressStanding::Duplicate,
        _ => AddressStanding::Usable,
    };
    let (nic, prefix) = (row.InterfaceIndex, row.OnLinkPrefixLength);
    NicAddress { nic, addr: ip_of(&row.Address), prefix, standing }
}

/// Calls the IP Helper function that creates or deletes an address, and returns its error code.
fn change(function: &CStr, address: NicAddress) -> io::Result<u32> {
    type Change = extern "system" fn(&MIB_UNICASTIPADDRESS_ROW) -> u32;
    // SAFETY: both functions have this type.
    let change: Change = unsafe { win32::optional(LIBRARY, function) }?;
    Ok(change(&MIB_UNICASTIPADDRESS_ROW {
        Address: socket_address(address.addr),
        InterfaceIndex: address.nic,
        OnLinkPrefixLength: address.prefix,
        PrefixOrigin: IpPrefixOriginManual,
        SuffixOrigin: IpSuffixOriginManual,
        ValidLifetime: u32::MAX,
        PreferredLifetime: u32::MAX,
        SkipAsSource: 1,
        // Make the address usable immediately, instead of after Windows' 3 s of duplicate address
        // detection.
        DadState: IpDadStatePreferred,
        ..Default::default()
    }))
}

/// Resolves an Ethernet address on the network, bypassing Windows' cache.
fn resolve(nic: u32, addr: IpAddr, from: Option<IpAddr>) -> io::Result<Receiver<String>> {
    type Resolve = extern "system" fn(&mut MIB_IPNET_ROW2, Option<&SOCKADDR_INET>) -> u32;
    // SAFETY: `Resolve` is the signature of this function.
    let ask: Resolve = unsafe { win32::optional(LIBRARY, c"ResolveIpNetEntry2") }?;
    let (sender, answer) = channel();
    thread::Builder::new().spawn(move || {
        let mut row = MIB_IPNET_ROW2 {
            Address: socket_address(addr),
            InterfaceIndex: nic,
            ..Default::default()
        };
        let code = ask(&mut row, from.map(socket_address).as_ref());
        let mac = row.PhysicalAddress.iter().take(row.PhysicalAddressLength as usize);
        if code == 0 && mac.clone().any(|byte| *byte != 0) {
            // The caller may have stopped waiting.
            let _ = sender.send(Vec::from_iter(mac.map(|byte| format!("{byte:02x}"))).join("-"));
        }
    })?;
    Ok(answer)
}

pub(super) fn socket_address(addr: IpAddr) -> SOCKADDR_INET {
    let mut address = SOCKADDR_INET::default();
    match addr {
        IpAddr::V4(addr) => address.Ipv4.sin_addr.S_un.S_addr = u32::from_ne_bytes(addr.octets()),
        IpAddr::V6(addr) => address.Ipv6.sin6_addr.u.Byte = addr.octets(),
    }
    address.si_family = if addr.is_ipv4() { AF_INET } else { AF_INET6 };
    address
}

fn ip_of(address: &SOCKADDR_INET) -> IpAddr {
    // SAFETY: every variant of the union consists of plain numbers.
    unsafe {
        match address.si_family {
            AF_INET => address.Ipv4.sin_addr.S_un.S_addr.to_ne_bytes().into(),
            _ => address.Ipv6.sin6_addr.u.Byte.into(),
        }
    }
}

/// Returns a `Notify` that wakes its waiters whenever an interface or an address changes.
pub(crate) fn changes() -> &'static Notify {
    static CHANGES: Notify = Notify::const_new();
    static SUBSCRIBED: Once = Once::new();
    extern "system" fn changed<Row>(_: *const c_void, _: *const Row, _: i32) {
        CHANGES.notify_waiters();
    }
    SUBSCRIBED.call_once(|| {
        let [nics, addresses] = &mut [null_mut(); 2];
        // SAFETY: the callback uses only static data, so the subscription never needs to be
        // cancelled.
        let codes = unsafe {
            [
                NotifyIpInterfaceChange(AF_UNSPEC, Some(changed), null(), 0, nics),
                NotifyUnicastIpAddressChange(AF_UNSPEC, Some(changed), null(), 0, addresses),
            ]
        };
        if let Err(error) = codes.into_iter().try_for_each(status) {
            warn!(%error, "network changes will be noticed only at each checker's next period");
        }
    });
    &CHANGES
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ipv4_and_ipv6_addresses_survive_the_conversion_to_windows_form() {
        for addr in ["192.0.2.7", "2001:db8::7"].map(|text| text.parse().expect("an address")) {
            assert_eq!(ip_of(&socket_address(addr)), addr);
        }
    }

    #[test]
    fn an_address_on_a_missing_interface_is_an_error() {
        let loopback = IpHelper.read().expect("read").find([127, 0, 0, 1].into()).expect("set");
        assert_eq!(loopback.prefix, 8);
        IpHelper.add(NicAddress { nic: 0xff_fffe, ..loopback }).expect_err("no such interface");
    }
}
