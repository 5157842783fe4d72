//! Writes and reads the owner of a row in the fields that every release stores.
//!
//! Taking the marks off and putting them back gives the same bytes.

use callboard_proto::check::{Check, CheckOwner};
use callboard_proto::instance::Instance;
use callboard_proto::keeper::Keeper;
use callboard_proto::text::Text;

/// The mark of [`Keeper::Application`], at the end of [`Instance::proxy`] or
/// [`Check::shown_definition`]. Every release accepts white space there, and no client sees it.
const OF_APPLICATION: &str = " ";

/// Writes the keeper into an instance.
pub(crate) fn mark_instance(instance: &mut Instance, keeper: Keeper) {
    if keeper == Keeper::Application {
        instance.proxy = format!("{}{OF_APPLICATION}", instance.proxy).into();
    }
}

/// Takes the keeper out of an instance.
pub(crate) fn unmark_instance(instance: &mut Instance) -> Keeper {
    instance.proxy = match instance.proxy.strip_suffix(OF_APPLICATION) {
        None => return Keeper::Agent,
        // The default needs no memory of its own.
        Some("") => Text::default(),
        Some(settings) => settings.into(),
    };
    Keeper::Application
}

/// Writes the keeper or the reader into a check. There is room for only one of them.
pub(crate) fn mark_check(check: &mut Check, keeper: Keeper, reader: Option<&Text>) {
    if let Some(accessor) = reader {
        check.shown_definition = accessor.clone();
    } else if keeper == Keeper::Application {
        check.shown_definition = OF_APPLICATION.into();
    }
}

/// Takes the keeper and the reader out of a check.
pub(crate) fn unmark_check(check: &mut Check) -> (Keeper, Option<Text>) {
    if check.owner == CheckOwner::Catalog {
        return (Keeper::Agent, None);
    }
    let mark = std::mem::take(&mut check.shown_definition);
    match &*mark {
        "" => (Keeper::Agent, None),
        OF_APPLICATION => (Keeper::Application, None),
        _accessor => (Keeper::Agent, Some(mark)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use callboard_proto::api::agent::AgentService;
    use callboard_proto::api::catalog::NodeService;

    #[test]
    fn no_client_sees_who_keeps_an_instance_registered() {
        for proxy in ["", r#"{"DestinationServiceName":"web"}"#] {
            let plain = Instance {
                kind: "connect-proxy".into(),
                proxy: proxy.into(),
                ..Instance::default()
            };
            let mut marked = plain.clone();
            mark_instance(&mut marked, Keeper::Application);
            assert_eq!(
                AgentService::of(&marked, &"".into()),
                AgentService::of(&plain, &"".into())
            );
            assert_eq!(NodeService::of(&marked), NodeService::of(&plain));
            assert_eq!(marked.mesh_service(), plain.mesh_service());

            assert_eq!(unmark_instance(&mut marked), Keeper::Application);
            assert_eq!(marked, plain);
        }
    }
}
