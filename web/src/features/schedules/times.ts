/** A list such as `3:30, 3am, 4:15 pm` as times of the 24-hour clock. What cannot be read is left for the server to judge. */
export function timesOf(text: string): string[] {
  const items = text.replaceAll(/\s+(?=[ap]m\b)/gi, '').split(/[\s,;]+/);
  return items.filter(Boolean).map((item) => {
    const [, hour, minute = '00', half] = /^(0?[1-9]|1[0-2])(?::(\d\d))?([ap])m$/.exec(item.toLowerCase()) ?? [];
    if (hour === undefined) return item;
    const sinceMidnight = (Number(hour) % 12) + (half === 'p' ? 12 : 0);
    return `${String(sinceMidnight).padStart(2, '0')}:${minute}`;
  });
}
