// @ts-check
// How to register a first service, where the console has none to show.

import { server } from "../lib/api.js";
import { html } from "../lib/ui.js";
import { Code, Empty, IfReadable } from "../parts/page.js";

export function FirstService() {
  const address = server.href.replace(/\/$/, "");
  const curl = `curl -X PUT ${address}/v1/agent/service/register \\
  -d '{"Name": "files", "Port": 8080, "Check": {"HTTP": "http://127.0.0.1:8080/", "Interval": "1s"}}'`;
  const sdk = `let client = Client::from_env()?;
let me = client.register(Service::new("web").port(8080)).await?;`;
  return html`<${IfReadable} what="services" needs=${["service", "node"]}><${Empty} icon="services" title="No application is registered yet">
    <${Code} label="Register a service by HTTP" text=${curl} />
    <${Code} label="or from Rust, with the crate callboard" text=${sdk} />
  <//><//>`;
}
