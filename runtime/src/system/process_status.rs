//! Reads `/proc/PID/stat`, which only Linux has. Source: proc_pid_stat(5).

use std::fmt::Display;

#[derive(Debug, PartialEq, Eq)]
pub struct ProcessStatus {
    /// The name, which may contain any bytes.
    pub name: Vec<u8>,
    /// Whether the process has exited, and only waits to be reaped.
    pub has_ended: bool,
    pub parent: i32,
    pub session: i32,
    /// The CPU time of all threads, in hundredths of a second.
    pub cpu_ticks: u64,
    /// When the process started, in hundredths of a second since the boot.
    pub start_ticks: u64,
}

impl ProcessStatus {
    /// Returns `None` if there is no such process.
    pub fn read(pid: impl Display) -> Option<Self> {
        Self::parse(&std::fs::read(format!("/proc/{pid}/stat")).ok()?)
    }

    fn parse(stat: &[u8]) -> Option<Self> {
        let open = stat.iter().position(|byte| *byte == b'(')?;
        let close = stat.iter().rposition(|byte| *byte == b')')?;
        let rest = Vec::from_iter(str::from_utf8(&stat[close + 1..]).ok()?.split_whitespace());
        // The manual counts from 1, and the name is field 2.
        let field = |number: usize| rest.get(number - 3).copied();
        let ticks = |number| field(number)?.parse::<u64>().ok();
        Some(Self {
            name: stat.get(open + 1..close)?.to_vec(),
            has_ended: matches!(field(3)?, "Z" | "X" | "x"),
            parent: field(4)?.parse().ok()?,
            session: field(6)?.parse().ok()?,
            cpu_ticks: ticks(14)? + ticks(15)?,
            start_ticks: ticks(22)?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_may_contain_parentheses_and_broken_characters() {
        let stat = b"7 (a) \xc3) S 4 5 6 0 -1 0 0 0 0 0 14 15 0 0 20 0 1 0 22 0\n";
        let expected = ProcessStatus {
            name: b"a) \xc3".to_vec(),
            has_ended: false,
            parent: 4,
            session: 6,
            cpu_ticks: 29,
            start_ticks: 22,
        };
        assert_eq!(ProcessStatus::parse(stat), Some(expected));
        assert_eq!(ProcessStatus::parse(b"7 (x"), None);
    }
}
