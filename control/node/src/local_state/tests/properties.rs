//! Random sequences of writes, losses and syncs.

use super::*;

proptest! {
    #[test]
    fn the_registry_ends_with_what_was_registered(steps in proptest::collection::vec(step(), 1..25)) {
        let mut host = Host::new();
        let mut wanted = Registry::default();
        for step in steps {
            match step {
                Step::Write(command, leader) => {
                    host.write(&command, leader);
                    apply(&mut wanted, command);
                }
                Step::Lose => host.registry = Registry::default(),
                Step::Mistake(id) => {
                    let id = instance_id(id);
                    let prune = Prune::Keep;
                    let missing = Missing::Ignore;
                    apply(&mut host.registry, Command::DeregisterInstance { node: node().name, id, prune, missing });
                }
                Step::Ghost(id, is_check) => {
                    let (of, checks) = if is_check { (0, vec![check(id, 0, 1)]) } else { (id, vec![check(id, id, 1)]) };
                    let ghost = (of > 0).then(|| instance(of, 80));
                    apply(&mut host.registry, register_in_catalog(ghost, checks));
                    host.full_sync();
                }
                Step::Sync => host.sync(),
            }
            prop_assert_eq!(shown(&host.view()), shown(&wanted));
        }
        host.full_sync();
        prop_assert_eq!(shown(&host.registry), shown(&wanted));
    }

    #[test]
    fn adding_a_new_service_gives_the_entries_that_recording_it_does(
        writes in proptest::collection::vec((command(), any::<bool>()), 0..6),
        checks in proptest::collection::btree_set(0u8..8, 0..3),
        id in 1u8..5,
    ) {
        let [mut adding, mut recording] = [Host::new(), Host::new()];
        for (command, leader) in &writes {
            adding.write(command, *leader);
            recording.write(command, *leader);
        }
        let command = register(Some(instance(id, 80)), checks.iter().map(|own| check(*own, id, 1)).collect(), false);
        let before = adding.view();
        let written = after(&adding.registry, &command).unwrap();
        let rows = added(&before, &command, &written).map(|rows| Registered { writer: Writer::Node, ..rows });
        if let Some(key) = rows.and_then(|rows| adding.entries.add(rows)) {
            let effect = Effect { before: &before, after: &written, written: Some(&written) };
            prop_assert_eq!(recording.entries.record(&command, &effect, &Writer::Node), [key]);
        }
        prop_assert_eq!(format!("{:?}", adding.entries), format!("{:?}", recording.entries));
    }
}
