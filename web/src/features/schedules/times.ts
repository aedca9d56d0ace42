const clock = (hour: number, minute: string) => `${String(hour).padStart(2, '0')}:${minute}`;

function twelveHours(item: string): string[] | undefined {
  const [, hour, minute = '00', half] =
    /^(0?[1-9]|1[0-2])(?::(\d\d))?([ap])m$/.exec(
      item.replace('noon', '12pm').replace('midnight', '12am'),
    ) ?? [];
  return hour === undefined
    ? undefined
    : [clock((Number(hour) % 12) + (half === 'p' ? 12 : 0), minute)];
}

/** `3`, or `22-4` for every hour between. */
function wholeHours(item: string): string[] | undefined {
  const [, from, to = from] = /^([01]?\d|2[0-3])(?:-([01]?\d|2[0-3]))?$/.exec(item) ?? [];
  if (from === undefined) return undefined;
  const length = ((Number(to) + 24 - Number(from)) % 24) + 1;
  return Array.from({ length }, (_, n) => clock((Number(from) + n) % 24, '00'));
}

/** A list such as `3:30, 3am, 4:15 pm` or `9-17` as times of the 24-hour clock. What cannot be read is left for the server to judge. */
export function timesOf(text: string): string[] {
  const items = text.replaceAll(/\s+(?=[ap]m\b)/gi, '').split(/[\s,;]+/);
  // In `3, 5pm`, the first hour may be meant as 3pm too, so the server judges it.
  const hasHalves = /[ap]m\b|noon|midnight/i.test(text);
  return items
    .filter(Boolean)
    .flatMap(
      (item) =>
        twelveHours(item.toLowerCase()) ?? (hasHalves ? undefined : wholeHours(item)) ?? item,
    );
}
