import { expect, it } from 'vitest';
import { certificateTone } from './certificate';

it('shows the public certificate as good only if it is valid and its last order did not fail', () => {
  expect(certificateTone({ valid: true, failure: null })).toBe('good');
  expect(certificateTone({ valid: true, failure: 'refused' })).toBe('warn');
  expect(certificateTone({ valid: false, failure: 'refused' })).toBe('bad');
  expect(certificateTone({ valid: false, failure: null })).toBe('busy');
});
