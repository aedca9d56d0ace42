import type { CliLoginStarted, LinkShown, SecondFactorSetup } from '../../src/api/schema';
import { PERSON } from '../world';
import { fill, go, see, type Step, type Stop } from './guide';
import { later, refuse, respond } from './responses';

/** These pages keep their state until they are left, so each stop starts on another page. */
const stop = (name: string, ...steps: Step[]): Stop => [
  name,
  '/nowhere',
  see('Page not found'),
  ...steps,
];

const link: LinkShown = { kind: 'first', known: false, host: 'db1', email: 'eve@example.org' };
const invitation: LinkShown = { ...link, kind: 'invitation', project: 'default', role: 'viewer' };
const setup: SecondFactorSetup = {
  expires_at: later,
  qr_svg:
    '<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 1 1"><rect width="1" height="1" fill="gray"/></svg>',
  recovery_codes: Array.from({ length: 10 }, (_, n) => `example-code-${n}`),
  secret: 'EXAMPLE2'.repeat(4),
  uri: 'otpauth://totp/example',
};

const openLink = (shown: LinkShown): Step[] => [
  respond(/\/v1\/welcome\/look$/, shown),
  go('/welcome#token=example'),
];
const signIn = (code: string): Step[] => [
  refuse(/\/v1\/session$/, { status: 401, code }),
  go('/sign-in'),
  fill('E-mail or user name', PERSON.email),
  fill('Password', PERSON.password),
  'Sign in',
];

const enterLoginCode: Step = async (page) => {
  const response = await page.request.post('/api/v1/cli-logins', {
    data: { client: 'ada@laptop' },
    headers: { 'x-mainstay-csrf': '1' },
    failOnStatusCode: true,
  });
  const { code } = (await response.json()) as CliLoginStarted;
  await page.getByRole('textbox', { name: 'Code' }).fill(code);
};

export const SIGN_IN_PAGES: Stop[] = [
  stop('first-administrator', ...openLink(link), see('Create administrator')),
  stop('invitation', ...openLink(invitation), see('You are invited')),
  stop(
    'invitation-known-user',
    ...openLink({ ...invitation, known: true }),
    see('You already have an account'),
  ),
  stop('password-reset', ...openLink({ ...link, kind: 'password' }), see('Choose a new password')),
  stop('sign-in-refused', ...signIn('wrong_password'), see('password is wrong')),
  stop('sign-in-code', ...signIn('code_needed'), see('The six digits')),
  stop(
    'sign-in-set-up',
    respond(/\/v1\/session\/second-factor$/, setup),
    ...signIn('second_factor_required'),
    see('Scan the QR code'),
  ),
  stop(
    'sso-callback',
    go('/sign-in/sso?state=example&error=access_denied'),
    see('Back to the sign-in page'),
  ),
  stop('cli-login-approval', go('/cli-login'), enterLoginCode, 'Continue', see('Approve only if')),
  stop(
    'cli-login-approved',
    go('/cli-login'),
    enterLoginCode,
    'Continue',
    'Approve',
    see('The login is approved'),
  ),
];
