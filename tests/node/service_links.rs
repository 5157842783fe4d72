//! The variables that Kubernetes sets in every pod for Services with names such as `callboard-dns`.

use callboard_tests::node::Node;

#[test]
fn the_variables_of_a_kubernetes_service_do_not_stop_a_node() {
    for link in ["tcp://127.0.0.1:8501", "udp://127.0.0.1:53"] {
        let mut command = Node::command(None, &[]);
        // No flag of the command overrides the variable for HTTPS.
        command.envs(
            ["", "_HTTP", "_HTTPS", "_DNS"].map(|name| (format!("CALLBOARD{name}_PORT"), link)),
        );
        assert_eq!(
            Node::from_command(&mut command, None)
                .http
                .get("/v1/status/leader")
                .status,
            200
        );
    }
}
