//! The schema of `<vhost>`. Source: SafeKit 8.2 User's Guide, section 13.9.

use super::{AttributeSpec as A, ElementOccurrence, ElementSpec as E, ValueKind};

pub(super) static VHOST: E =
    E::new("vhost", "Gives the programs that scripts start a virtual host name. Linux only.")
        .children(&[&VIRTUALHOSTNAME]);

static VIRTUALHOSTNAME: E = E::new("virtualhostname", "Defines one virtual host name.")
    .occurs(ElementOccurrence::Many)
    .attributes(&[
        A::required("name", ValueKind::Name, "The virtual host name."),
        A::optional(
            "envfile",
            ValueKind::Filled,
            "",
            "Name of the file that Havre generates in the module's folder `bin`. A script gets the \
             virtual host name by sourcing that file.",
        ),
        A::default(
            "when",
            ValueKind::Choice(&["prim", "second", "both"]),
            "prim",
            "Role in which the name applies. With `prim`, the file does nothing in the start and \
             stop scripts of the secondary. With `second`, it does nothing in the primary's.",
        ),
    ]);
