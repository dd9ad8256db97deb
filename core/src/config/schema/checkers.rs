//! The schema of the elements that monitor the application: `<errd>`, `<check>` and `<failover>`.
//! The children of `<check>` are defined in [`checker`](crate::config::checker), in one file for
//! each kind of checker.

use std::time::Duration;

use super::{AttributeSpec as A, ElementOccurrence, ElementSpec as E, ValueKind, ms, seconds};
use crate::config::checker::ELEMENTS;

pub(super) static ERRD: E = E::new("errd", "Monitors the application's processes and services.")
    .live()
    .attributes(&[A::default(
        "polltimer",
        seconds(1, 86_400),
        "30",
        "Time between two checks. The exit of a process is detected immediately, so polling is \
         only a fallback. After a start, a process has this long to appear.",
    )])
    .children(&[&PROC]);

static PROC: E = E::new("proc", "Monitors one process or service.")
    .occurs(ElementOccurrence::Many)
    .attributes(&[
        A::required(
            "name",
            ValueKind::Filled,
            "Command name of the process, or name of the service. The resource is called \
             `proc.NAME`.",
        ),
        A::default(
            "service",
            ValueKind::Choice(&["yes", "no"]),
            "no",
            "Whether `name` is an operating system service instead of a process.",
        ),
        A::optional(
            "nameregex",
            ValueKind::Pattern,
            "",
            "Regular expression that the command name must match. If it is set, `name` only names \
             the resource.",
        ),
        A::optional(
            "argregex",
            ValueKind::Pattern,
            "",
            "Regular expression that the whole command line must match.",
        ),
        A::required(
            "class",
            ValueKind::Name,
            "When the process is monitored: `pre` as long as the module is not stopped, `prim` on \
             the primary, `second` on the secondary, or `both` on every node that has a role. \
             `sec` is like `second`, but also covers a primary without a secondary. Any other \
             name is a custom class, which is monitored only after `havre errd enable CLASS`.",
        ),
        A::default(
            "action",
            ValueKind::Filled,
            "stopstart",
            "Action when the number of processes is out of range or the service is not running. \
             `restart` restarts the application in place. `stopstart` stops the module and \
             starts it again, which makes a primary fail over. `stop` stops the module, and \
             `noaction` only reports the failure. Any other value names your own repair program \
             in the module's `bin` directory.",
        ),
        A::optional(
            "restart_services",
            ValueKind::Filled,
            "",
            "Services to restart instead of the whole application. Requires `service=\"yes\"` and \
             `action=\"restart\"`.",
        ),
        A::default(
            "atleast",
            ValueKind::Count(-1, 100_000),
            "1",
            "The action is triggered if fewer than this many instances run. -1 means no minimum.",
        ),
        A::default(
            "atmax",
            ValueKind::Count(-1, 100_000),
            "-1",
            "The action is triggered if this many instances or more run. -1 means no maximum.",
        ),
        A::default(
            "start_after",
            ValueKind::Count(0, 100_000),
            "0",
            "Polling cycle in which monitoring begins. The values 0 and 1 mean no delay, and each \
             further cycle delays monitoring by `polltimer`.",
        ),
    ]);

pub(super) static CHECK: E = E::new(
    "check",
    "Contains the checkers, which monitor ports, hosts, network interfaces and other dependencies \
     of the application.",
)
.live()
.children(ELEMENTS)
.occurs(ElementOccurrence::Many);

pub(super) static FAILOVER: E = E::new(
    "failover",
    "Contains the failover rules, which turn the results of checkers into actions.",
)
.occurs(ElementOccurrence::Many)
.with_text()
.attributes(&[
    A::default(
        "extends",
        ValueKind::Choice(&["yes", "no"]),
        "yes",
        "Whether to keep the default rules `module_failure`, `interface_failure` and \
         `ip_failure`. The rules generated from a checker's `action` are always kept.",
    ),
    A::default(
        "period",
        ms(100, Duration::from_mins(10)),
        "5000",
        "`handle_time` is rounded up to a multiple of this time. The rules themselves are \
         evaluated on every change.",
    ),
    A::default(
        "handle_time",
        ms(0, Duration::from_hours(1)),
        "15000",
        "How long the rules must keep requesting the same action before it is carried out.",
    ),
]);
