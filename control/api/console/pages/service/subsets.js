// @ts-check
// Proposes subsets from what tells the instances of a service apart: version, tags, other metadata, ID.

/** @typedef {import("./service.js").Entry} Entry */
/** @typedef {{ name: string, filter: string }} Subset */

/** The name of a subset is a DNS label. @param {string} text */
const label = (text) =>
  text
    .toLowerCase()
    .replace(/[^a-z0-9]+/g, "-")
    .slice(0, 59)
    .replace(/^-|-$/g, "") || "canary";

/** The subsets that contain an instance, the most telling first. @param {Entry} entry @returns {Subset[]} */
function subsetsOf({ Service: { ID, Tags, Meta } }) {
  const quote = JSON.stringify;
  const equals = (/** @type {string} */ field, /** @type {string} */ value) => ({
    name: label(value),
    filter: `${field} == ${quote(value)}`,
  });
  const meta = Object.entries(Meta ?? {}).filter(([key]) => !key.startsWith("callboard-"));
  return [
    ...(Meta?.version ? [equals("Service.Meta.version", Meta.version)] : []),
    ...(Tags ?? []).map((tag) => ({ name: label(tag), filter: `${quote(tag)} in Service.Tags` })),
    ...meta.map(([key, value]) => equals(/^[a-z]\w*$/i.test(key) ? `Service.Meta.${key}` : `Service.Meta[${quote(key)}]`, value)),
    equals("Service.ID", ID),
  ];
}

/** The filter that a name suggests; `not-v2` is the complement of `v2`. Empty if none. @param {string} name @param {Entry[]} instances */
export function proposeFilter(name, instances) {
  const all = instances.flatMap(subsetsOf);
  const complement = all.find((subset) => `not-${subset.name}` === name);
  return all.find((subset) => subset.name === name)?.filter ?? (complement ? `not (${complement.filter})` : "");
}

/** The names of subsets that tell the instances apart: their versions, or else tags that only some have. @param {Entry[]} instances */
export function proposeNames(instances) {
  const versions = new Set(instances.flatMap(({ Service: { Meta } }) => Meta?.version || []));
  if (versions.size) return [...new Set([...versions].map(label))];
  const tags = instances.flatMap(({ Service: { Tags } }) => Tags ?? []);
  const telling = tags.filter((tag) => !instances.every(({ Service: { Tags } }) => Tags?.includes(tag)));
  return [...new Set(telling.flatMap((tag) => [label(tag), `not-${label(tag)}`]))];
}
