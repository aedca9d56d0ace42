import { expect, it } from 'vitest';
import { ApiProblem } from '~/api/problem';
import { accessOf, hostKeyOf, NO_SSH, sshBlocked } from './ssh';

const refusal = (code: string) => new ApiProblem(409, { code, choices: ['SHA256:a'] });

it('sends a fingerprint only after it was confirmed', () => {
  const draft = {
    ...NO_SSH,
    login: 'root@a',
    password: 'not chosen',
    hostKey: hostKeyOf(refusal('host_key_unknown'))!,
  };
  expect([accessOf(draft), sshBlocked(draft)]).toEqual([
    { login: 'root@a' },
    'Confirm the fingerprint.',
  ]);
  expect(accessOf({ ...draft, hostKey: { ...draft.hostKey, confirmed: true } })).toEqual({
    login: 'root@a',
    fingerprint: 'SHA256:a',
  });
});

it('tells a changed host key from an unknown one', () => {
  expect(
    ['host_key_unknown', 'host_key_changed', 'ssh_refused'].map(
      (code) => hostKeyOf(refusal(code))?.changed,
    ),
  ).toEqual([false, true, undefined]);
});
