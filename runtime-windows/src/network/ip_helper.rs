//! The real network, through Windows' IP Helper library.
//!
//! Without a driver no program can send a frame of its own. Looking for another holder and
//! announcing are therefore done by making Windows ask for Ethernet addresses. Such a question
//! blocks for about 3 s if nobody answers, so each has a thread.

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
            NotifyUnicastIpAddressChange, SendARP,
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
use crate::win32::{self, bytes_of, from_wide, status};

const LIBRARY: &str = "iphlpapi.dll";
/// A living host on a switched network answers within a millisecond; timers tick every 16 ms.
const LISTEN_THOROUGH: Duration = Duration::from_millis(200);
const LISTEN_QUICK: Duration = Duration::from_millis(30);

/// Copies the rows of the table that a function makes, and frees it.
macro_rules! rows {
    ($get:ident) => {{
        let mut table = null_mut();
        // SAFETY: the function makes a table with that many rows, which is freed once.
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

    /// Whoever hears a request corrects what it knows of the sender (RFC 826, "Packet Reception").
    /// So the address asks for itself and for the routers of its card.
    fn announce(&self, NicAddress { nic, addr, .. }: NicAddress) -> io::Result<()> {
        if let IpAddr::V4(own) = addr {
            let own = u32::from_ne_bytes(own.octets());
            thread::Builder::new().spawn(move || {
                let mut mac = [0u32; 2];
                let mut size = bytes_of(&mac);
                // SAFETY: the buffer has that size.
                unsafe { SendARP(own, own, mac.as_mut_ptr().cast(), &mut size) }
            })?;
        }
        let routes = rows!(GetIpForwardTable2)?;
        let routes = routes.iter().filter(|route| route.InterfaceIndex == nic);
        let mut routers: BTreeSet<_> = routes.map(|route| ip_of(&route.NextHop)).collect();
        routers.retain(|router| !router.is_unspecified() && router.is_ipv4() == addr.is_ipv4());
        routers.into_iter().try_for_each(|router| resolve(nic, router, Some(addr)).map(drop))
    }

    fn reset_connections(&self, addr: IpAddr) -> io::Result<()> {
        connections::reset(addr)
    }
}

fn nic(index: u32) -> io::Result<NetworkInterface> {
    let mut row = MIB_IF_ROW2 { InterfaceIndex: index, ..Default::default() };
    // SAFETY: the row names the card, and is filled in.
    status(unsafe { GetIfEntry2(&mut row) })?;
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

/// Calls one of the two functions that take the row of an address; returns its code.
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
        SkipAsSource: true,
        // Usable at once, instead of after the 3 s for which Windows looks for another holder.
        DadState: IpDadStatePreferred,
        ..Default::default()
    }))
}

/// Asks the network for an Ethernet address, whatever Windows remembers.
fn resolve(nic: u32, addr: IpAddr, from: Option<IpAddr>) -> io::Result<Receiver<String>> {
    type Resolve = extern "system" fn(&mut MIB_IPNET_ROW2, Option<&SOCKADDR_INET>) -> u32;
    // SAFETY: this is the function's type.
    let ask: Resolve = unsafe { win32::optional(LIBRARY, c"ResolveIpNetEntry2") }?;
    let (tell, answer) = channel();
    thread::Builder::new().spawn(move || {
        let mut row = MIB_IPNET_ROW2 {
            Address: socket_address(addr),
            InterfaceIndex: nic,
            ..Default::default()
        };
        let code = ask(&mut row, from.map(socket_address).as_ref());
        let mac = row.PhysicalAddress.iter().take(row.PhysicalAddressLength as usize);
        if code == 0 && mac.clone().any(|byte| *byte != 0) {
            // The asker may have stopped listening.
            let _ = tell.send(Vec::from_iter(mac.map(|byte| format!("{byte:02x}"))).join("-"));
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
    // SAFETY: every part of the union is plain numbers.
    unsafe {
        match address.si_family {
            AF_INET => address.Ipv4.sin_addr.S_un.S_addr.to_ne_bytes().into(),
            _ => address.Ipv6.sin6_addr.u.Byte.into(),
        }
    }
}

/// Wakes its waiters whenever a card or an address changes.
pub(crate) fn changes() -> &'static Notify {
    static CHANGES: Notify = Notify::const_new();
    static SUBSCRIBED: Once = Once::new();
    extern "system" fn changed<Row>(_: *const c_void, _: *const Row, _: i32) {
        CHANGES.notify_waiters();
    }
    SUBSCRIBED.call_once(|| {
        let [nics, addresses] = &mut [null_mut(); 2];
        // SAFETY: the callback uses nothing that ever ends, so it is never cancelled.
        let codes = unsafe {
            [
                NotifyIpInterfaceChange(AF_UNSPEC, Some(changed), null(), false, nics),
                NotifyUnicastIpAddressChange(AF_UNSPEC, Some(changed), null(), false, addresses),
            ]
        };
        if let Err(error) = codes.into_iter().try_for_each(status) {
            warn!(%error, "changes of the network are noticed only at each checker's period");
        }
    });
    &CHANGES
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_of_both_versions_come_back_from_the_form_of_windows() {
        for addr in ["192.0.2.7", "2001:db8::7"].map(|text| text.parse().expect("an address")) {
            assert_eq!(ip_of(&socket_address(addr)), addr);
        }
    }

    #[test]
    fn an_address_on_a_card_that_does_not_exist_is_an_error() {
        let loopback = IpHelper.read().expect("read").find([127, 0, 0, 1].into()).expect("set");
        assert_eq!(loopback.prefix, 8);
        IpHelper.add(NicAddress { nic: 0xff_fffe, ..loopback }).expect_err("no such card");
    }
}
