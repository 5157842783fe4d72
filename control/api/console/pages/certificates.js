// @ts-check
// The certificate authority of the service mesh: its roots, and when they expire.

import { time } from "../lib/format.js";
import { useData } from "../lib/live.js";
import { html } from "../lib/ui.js";
import { Expiry } from "../parts/expiry.js";
import { Code, Heading, Properties, Show } from "../parts/page.js";

/**
 * @typedef {{
 *   ID: string, Name: string, NotBefore: string, NotAfter: string, Active: boolean, RootCert: string, PrivateKeyType: string, PrivateKeyBits: number
 * }} Root
 */

/** A root that ends within this time needs attention, in milliseconds. */
const SOON = 30 * 86400_000;

export default function Certificates() {
  const data = useData("/v1/connect/ca/roots", [["roots"]]);
  const settings = useData("/v1/connect/ca/configuration", [["roots"]]);
  return html`<${Heading} title="Certificates" />
    <${Show} data=${data} what="the root certificates">
      ${(/** @type {{ TrustDomain: string, Roots: Root[] }} */ { TrustDomain, Roots }) => html`<div class="stack">
        <section class="card">
          <h2>Authority of the service mesh</h2>
          <${Properties}
            of=${{
              "Trust domain": html`<span class="mono">${TrustDomain}</span>`,
              "Certificates of services last": settings.value?.Config?.LeafCertTTL,
              "Roots last": settings.value?.Config?.RootCertTTL,
              "Change of the root": "The old root stays trusted until its certificates have ended",
            }}
          />
        </section>
        ${Roots.map((root) => html`<${Certificate} key=${root.ID} root=${root} />`)}
      </div>`}
    <//>`;
}

/** @param {{ root: Root }} props */
function Certificate({ root }) {
  return html`<section class="card">
    <h2>${root.Name} ${root.Active ? html`<span class="tag">Signs new certificates</span>` : html`<span class="tag">Still trusted</span>`}</h2>
    <${Properties}
      of=${{
        Expires: html`<${Expiry} at=${Date.parse(root.NotAfter)} soon=${SOON} />`,
        "Valid from": time(root.NotBefore),
        Key: `${root.PrivateKeyType}, ${root.PrivateKeyBits} bits`,
        Fingerprint: html`<span class="mono">${root.ID}</span>`,
      }}
    />
    <details><summary>Certificate in PEM</summary><${Code} text=${root.RootCert} /></details>
  </section>`;
}
