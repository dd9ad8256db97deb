//! Orders to modules in the words of the interface: `.../modules/NAME/ORDER?full=&force=&by=`.

use havre_core::effect::ModuleOrder;

/// The order's word: in paths, on the command line and in the command log.
pub const fn word_of(order: ModuleOrder) -> &'static str {
    match order {
        ModuleOrder::Start => "start",
        ModuleOrder::Prim { .. } => "prim",
        ModuleOrder::Second { .. } => "second",
        ModuleOrder::Stop => "stop",
        ModuleOrder::Shutdown => "shutdown",
        ModuleOrder::ForceStop => "forcestop",
        ModuleOrder::Restart => "restart",
        ModuleOrder::StopStart => "stopstart",
        ModuleOrder::Swap => "swap",
        ModuleOrder::Drain { stop: false } => "drain",
        ModuleOrder::Drain { stop: true } => "drainstop",
        ModuleOrder::Undrain => "undrain",
    }
}

/// The flags `full` and `force` of an order.
pub const fn flags_of(order: ModuleOrder) -> (bool, bool) {
    match order {
        ModuleOrder::Prim { full_resync, force } => (full_resync, force),
        ModuleOrder::Second { full_resync } => (full_resync, false),
        _ => (false, false),
    }
}

/// The order that a word and its flags mean; flags that it does not have are ignored.
pub fn order_named(word: &str, full_resync: bool, force: bool) -> Option<ModuleOrder> {
    Some(match word {
        "start" => ModuleOrder::Start,
        "prim" => ModuleOrder::Prim { full_resync, force },
        "second" => ModuleOrder::Second { full_resync },
        "stop" => ModuleOrder::Stop,
        "shutdown" => ModuleOrder::Shutdown,
        "forcestop" => ModuleOrder::ForceStop,
        "restart" => ModuleOrder::Restart,
        "stopstart" => ModuleOrder::StopStart,
        "swap" => ModuleOrder::Swap,
        "drain" => ModuleOrder::Drain { stop: false },
        "drainstop" => ModuleOrder::Drain { stop: true },
        "undrain" => ModuleOrder::Undrain,
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_and_flags_of_an_order_name_it_again() {
        for order in [
            ModuleOrder::Start,
            ModuleOrder::Prim { full_resync: true, force: false },
            ModuleOrder::Prim { full_resync: false, force: true },
            ModuleOrder::Second { full_resync: true },
            ModuleOrder::Stop,
            ModuleOrder::Shutdown,
            ModuleOrder::ForceStop,
            ModuleOrder::Restart,
            ModuleOrder::StopStart,
            ModuleOrder::Swap,
            ModuleOrder::Drain { stop: false },
            ModuleOrder::Drain { stop: true },
            ModuleOrder::Undrain,
        ] {
            let (full, force) = flags_of(order);
            assert_eq!(order_named(word_of(order), full, force), Some(order));
        }
        assert_eq!(order_named("dance", false, false), None);
    }
}
