import type { AllowEntry } from '~/api/schema';

/** Parses an IP address or a CIDR range into its 4 or 16 bytes and its prefix length. Returns `undefined` if the text is invalid. */
export function parse(text: string): { bytes: number[]; prefix: number } | undefined {
  // An IPv4-mapped address, such as ::ffff:192.0.2.1, counts as the IPv4 address.
  const plain = text.trim().replace(/^::ffff:(?=\d+\.\d+\.\d+\.\d+$)/i, '');
  const [address = '', length, more] = plain.split('/');
  if (more !== undefined) return undefined;
  const bytes = address.includes(':') ? parseIpv6(address) : parseIpv4(address);
  if (!bytes) return undefined;
  const maxPrefix = bytes.length * 8;
  if (length === undefined) return { bytes, prefix: maxPrefix };
  if (!/^\d{1,3}$/.test(length) || Number(length) > maxPrefix) return undefined;
  return { bytes, prefix: Number(length) };
}

function parseIpv4(text: string): number[] | undefined {
  const parts = text.split('.');
  if (parts.length !== 4 || !parts.every((p) => /^(0|[1-9]\d{0,2})$/.test(p) && Number(p) < 256))
    return undefined;
  return parts.map(Number);
}

function parseIpv6(text: string): number[] | undefined {
  const halves = text.split('::');
  if (halves.length > 2) return undefined;
  const words = (half: string) => (half === '' ? [] : half.split(':'));
  const [head, tail] = [words(halves[0] ?? ''), words(halves[1] ?? '')];
  // An address has eight groups. `::` stands for one or more groups of zeros.
  const missing = 8 - head.length - tail.length;
  if (halves.length === 1 ? missing !== 0 : missing < 1) return undefined;
  const all = [...head, ...Array<string>(Math.max(0, missing)).fill('0'), ...tail];
  if (!all.every((w) => /^[0-9a-f]{1,4}$/i.test(w))) return undefined;
  return all.flatMap((w) => [Number.parseInt(w, 16) >> 8, Number.parseInt(w, 16) & 255]);
}

/** Whether the allow-list admits the address. An empty list admits all, and an address that cannot be parsed counts as admitted. */
export function allows(list: readonly AllowEntry[], address: string): boolean {
  const client = parse(address);
  if (!client) return true;
  return list.length === 0 || list.some((e) => inside(e.cidr, client.bytes));
}

/** Whether the address is in the range. An IPv4 address is never in an IPv6 range, nor the reverse. */
function inside(cidr: string, bytes: readonly number[]): boolean {
  const range = parse(cidr);
  if (range?.bytes.length !== bytes.length) return false;
  for (let bit = 0; bit < range.prefix; bit += 1) {
    const mask = 128 >> (bit % 8);
    if (((range.bytes[bit >> 3] ?? 0) & mask) !== ((bytes[bit >> 3] ?? 0) & mask)) return false;
  }
  return true;
}

const itemsOf = (text: string): string[] => [...new Set(text.split(/[\s,;]+/).filter(Boolean))];

/** The addresses of a typed list that the allow-list does not have yet. */
export const newAddresses = (text: string, list: readonly AllowEntry[]): string[] =>
  itemsOf(text).filter((cidr) => !list.some((e) => e.cidr === cidr));

/** Returns why the typed addresses cannot be added, or `undefined` if they can. */
export function entryFault(text: string, list: readonly AllowEntry[]): string | undefined {
  const items = itemsOf(text);
  const wrong = items.find((item) => !parse(item));
  if (wrong || items.length === 0)
    return `Not an address or range${items.length > 1 ? `: ${wrong}` : ''}. Examples: 203.0.113.5, 203.0.113.0/24, 2001:db8::/32.`;
  return newAddresses(text, list).length > 0
    ? undefined
    : `${items.join(', ')} ${items.length === 1 ? 'is' : 'are'} already in the list.`;
}

export interface Changes {
  added: AllowEntry[];
  removed: AllowEntry[];
  /** The entries whose note has changed. */
  noted: AllowEntry[];
}

export function changes(before: readonly AllowEntry[], after: readonly AllowEntry[]): Changes {
  const find = (list: readonly AllowEntry[], e: AllowEntry) => list.find((o) => o.cidr === e.cidr);
  return {
    added: after.filter((e) => !find(before, e)),
    removed: before.filter((e) => !find(after, e)),
    noted: after.filter((e) =>
      before.some((saved) => saved.cidr === e.cidr && (saved.note ?? '') !== (e.note ?? '')),
    ),
  };
}

/** Counts the added, removed and changed entries. */
export const howMany = (c: Changes): number => c.added.length + c.removed.length + c.noted.length;
