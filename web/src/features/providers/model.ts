import {
  IconAlertTriangle,
  IconCircleCheck,
  IconCircleX,
  IconHelpCircle,
  IconLoader2,
} from '@tabler/icons-react';
import { entryOf, type EnumTable } from '~/api/enums';
import type {
  ChangeProvider,
  Machine,
  MachineOrder,
  MachinePlan,
  MachineStatus,
  Price,
} from '~/api/schema';
import { count, engineBytes } from '~/shared/lib/bytes';
import { unknownLook, type Look } from '~/shared/lib/statuses';

export const KINDS: Record<string, string> = {
  hetzner: 'Hetzner Cloud',
  digitalocean: 'DigitalOcean',
  ec2: 'Amazon EC2',
};

const UNKNOWN = 'Price unknown';

const vat = (p: Price) => (p.includes_vat ? 'with VAT' : 'without VAT');

/** "4.75 EUR per month, with VAT". */
export const monthlyText = (p?: Price | null): string =>
  p ? `${p.per_month.toFixed(2)} ${p.currency} per month, ${vat(p)}` : UNKNOWN;

/** "0.0076 EUR per hour, 4.75 EUR per month, with VAT". */
export const priceText = (p?: Price | null, machines = 1): string =>
  p
    ? `${(p.per_hour * machines).toFixed(4)} ${p.currency} per hour, ${monthlyText({ ...p, per_month: p.per_month * machines })}`
    : UNKNOWN;

export const sizeText = (p: MachinePlan): string =>
  `${p.name}: ${count(p.cpus, 'CPU')}, ${engineBytes(p.memory_bytes)} memory, ${engineBytes(p.storage_bytes)} disk`;

/** The provider, region and plan that the user has chosen so far for a rented machine, by their names. */
export interface MachineDraft {
  provider?: string;
  region?: string;
  plan?: string;
}

/**
 * A draft that is looked up in the provider's plans. `offer` (the plan) and `order` (the request) are set once an available plan is chosen.
 */
export interface Rented extends MachineDraft {
  offer?: MachinePlan;
  order?: MachineOrder;
}

export function rentedOf(
  { provider, region, plan }: MachineDraft,
  plans: readonly MachinePlan[] = [],
): Rented {
  const offer = plans.find((p) => p.name === plan && !p.unavailable);
  if (!provider || !region || !offer) return { provider, region, plan };
  return {
    provider,
    region,
    plan,
    offer,
    order: { provider, region, plan: offer.name, price_per_month: offer.price?.per_month },
  };
}

const looks: EnumTable<MachineStatus, Look> = {
  creating: { word: 'Creating', tone: 'busy', icon: IconLoader2 },
  in_use: { word: 'In use', tone: 'good', icon: IconCircleCheck },
  idle: { word: 'No nodes', tone: 'warn', icon: IconAlertTriangle },
  no_host: { word: 'No host', tone: 'warn', icon: IconAlertTriangle },
  missing: { word: 'Missing', tone: 'bad', icon: IconCircleX },
  foreign: { word: 'No record', tone: 'warn', icon: IconAlertTriangle },
  unknown: { word: 'Unknown', tone: 'unknown', icon: IconHelpCircle },
};

export const machineLook = (m: Machine): Look => entryOf(looks, m.status) ?? unknownLook(m.status);

export function destroyBlocked(m: Machine): string | undefined {
  if (m.host) return `Remove host ${m.host} to destroy its machine.`;
  if (m.status === 'foreign')
    return 'Mainstay has no record of this machine. Delete it at the provider.';
  return m.status === 'creating' ? 'The machine is being created.' : undefined;
}

export const NO_CREDENTIALS = { token: '', access_key: '', secret_key: '' };

/** Returns the credentials that this kind of provider needs. An empty field is `undefined`. */
export function credentialsOf(kind: string, d: typeof NO_CREDENTIALS): ChangeProvider {
  const given = (text: string) => text.trim() || undefined;
  return kind === 'ec2'
    ? { access_key: given(d.access_key), secret_key: given(d.secret_key) }
    : { token: given(d.token) };
}

/** Splits a text into SSH public keys, without empty lines and comments. */
export const keyLines = (text: string): string[] =>
  text
    .split('\n')
    .map((line) => line.trim())
    .filter((line) => line && !line.startsWith('#'));
