//! The config rules that connected xDS clients ignore: logged when the first client gets one, and
//! counted in the metrics.

use std::collections::HashMap;
use std::sync::Arc;

use callboard_node::telemetry::Gauge;
use parking_lot::Mutex;
use tracing::warn;

/// The ignored rules of all services that xDS clients of this node call, with the number of their
/// holders.
#[derive(Default)]
pub(crate) struct IgnoredRules {
    holders: Mutex<HashMap<String, usize>>,
    count: Gauge,
}

/// A guard that counts a set of ignored rules until it is dropped.
pub(crate) struct IgnoredRulesGuard {
    all: Arc<IgnoredRules>,
    rules: Vec<String>,
}

impl IgnoredRules {
    pub(crate) fn counted_by(count: Gauge) -> Arc<IgnoredRules> {
        Arc::new(IgnoredRules {
            holders: Mutex::default(),
            count,
        })
    }

    pub(crate) fn hold(self: &Arc<Self>, service: &str, rules: Vec<String>) -> IgnoredRulesGuard {
        let mut holders = self.holders.lock();
        for rule in &rules {
            let held = holders.entry(rule.clone()).or_default();
            *held += 1;
            if *held == 1 {
                self.count.inc();
                warn!(service, rule, "xDS clients ignore a rule");
            }
        }
        IgnoredRulesGuard {
            all: self.clone(),
            rules,
        }
    }
}

impl Drop for IgnoredRulesGuard {
    fn drop(&mut self) {
        let mut holders = self.all.holders.lock();
        for rule in &self.rules {
            let Some(held) = holders.get_mut(rule) else {
                continue;
            };
            *held -= 1;
            if *held == 0 {
                holders.remove(rule);
                self.all.count.dec();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rule_counts_once_while_a_client_has_it() {
        let all = IgnoredRules::counted_by(Gauge::default());
        let rules = |texts: &[&str]| texts.iter().map(ToString::to_string).collect::<Vec<_>>();
        let first = all.hold("web", rules(&["PrefixRewrite", "IdleTimeout"]));
        let second = all.hold("web", rules(&["PrefixRewrite"]));
        assert_eq!(all.count.get(), 2);
        drop(first);
        assert_eq!(all.count.get(), 1);
        drop(second);
        assert_eq!((all.count.get(), all.holders.lock().len()), (0, 0));
    }
}
