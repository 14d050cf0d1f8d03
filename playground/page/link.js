// A run as the part of an address after "#", which reaches no server.
const LINK_MAX = 200_000;

export function toLink({ text, variant, seed, withFoca }, version) {
  const fields = { version, seed, ...variant && { variant }, ...withFoca && { foca: 1 }, length: text.length, file: text };
  return `#${new URLSearchParams(fields)}`;
}

// Throws an error with a sentence for the user.
export function fromLink(link) {
  if (link.length > LINK_MAX) throw new Error("This link is too long for the page. 'gossip-sim run' takes files of any size.");
  const fields = new URLSearchParams(link.slice(1)), text = fields.get("file");
  // The first part of a file is often a valid file, too.
  if (text === null || `${text.length}` !== fields.get("length")) throw new Error("This link is damaged or was cut off. Ask for the whole link, or for the file.");
  return { version: fields.get("version") ?? "", source: { text, variant: fields.get("variant") ?? "", seed: fields.get("seed") ?? "1", withFoca: fields.has("foca") } };
}
