import { createElement } from 'react';
import { MantineProvider } from '@mantine/core';
import { renderToStaticMarkup } from 'react-dom/server';
import { expect, it } from 'vitest';
import { CopyDays } from './CopyDays';

const drawn = (places: string[], days: Record<string, number | string>, refused?: string) =>
  renderToStaticMarkup(
    createElement(
      MantineProvider,
      null,
      createElement(CopyDays, {
        places,
        days,
        onChange: () => {},
        refused,
      }),
    ),
  );

it('asks for each storage, where there is more than one', () => {
  expect(drawn(['local'], { local: 7 })).not.toContain('Keep copies');
  const html = drawn(['local', 'far'], { local: 7 });
  for (const storage of ['local', 'far']) expect(html).toContain(`Keep copies in ${storage} for`);
  expect(html).toContain('value="7 days"');
  expect(html).not.toContain('aria-invalid="true"');
});

it('marks text that is no number, and shows what the server refused', () => {
  expect(drawn(['local', 'far'], { local: 'soon' })).toContain('aria-invalid="true"');
  expect(drawn(['local', 'far'], { local: 7 }, 'storage far: not now')).toMatch(
    /-fault"[^>]*>storage far: not now/,
  );
});
