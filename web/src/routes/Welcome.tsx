import { useEffect, useState, type FormEvent, type ReactNode } from 'react';
import { Anchor, Button, PasswordInput, Stack, Text, TextInput } from '@mantine/core';
import { useWindowEvent } from '@mantine/hooks';
import { Link, useNavigate } from '@tanstack/react-router';
import type { LinkShown } from '~/api/schema';
import { isProblem } from '~/api/problem';
import { useAcceptLink, useLinkLook, useWait } from '~/features/auth';
import { WithSso } from '~/features/sso';
import { useDraft } from '~/shared/lib/draft';
import { useTitle } from '~/shared/lib/title';
import { ActError } from '~/shared/ui/ErrorCard';
import { errorAt } from '~/shared/ui/FieldError';
import { Sentence } from '~/shared/ui/Sentence';
import { Waiting } from '~/shared/ui/Skeletons';
import { Door } from './Door';

/**
 * Returns the link's token. It comes in the URL's fragment, which no server sees. From there it moves to the state of the history entry,
 * which the address bar does not show and a reload keeps.
 */
function takeToken(): string | undefined {
  const token = new URLSearchParams(location.hash.slice(1)).get('token');
  if (token) history.replaceState({ ...history.state, linkToken: token }, '', location.pathname);
  return token ?? (history.state as { linkToken?: string } | null)?.linkToken;
}

/** The page behind a one-time link, which sets up the first administrator, accepts an invitation or sets a new password. */
export function Welcome() {
  useTitle('Welcome');
  const [token, setToken] = useState(takeToken);
  // Another link that is opened in this tab changes only the fragment, so the page is not loaded again.
  useWindowEvent('hashchange', () => setToken(takeToken()));
  if (token) return <OpenedLink key={token} token={token} />;
  return (
    <InvalidLink>
      This link is incomplete. Open the whole link, including the part after the #.
    </InvalidLink>
  );
}

function OpenedLink({ token }: { token: string }) {
  const look = useLinkLook();
  const { mutate } = look;
  useEffect(() => {
    mutate(token);
  }, [token, mutate]);
  if (isProblem(look.error, 404) || isProblem(look.error, 401))
    return (
      <InvalidLink>
        This link was already used or has expired. Ask the person who sent it for a new link. If you
        are setting up Mainstay, run <code>mainstay up</code> on the server.
      </InvalidLink>
    );
  const accept = look.data ? (
    <Accept token={token} link={look.data} />
  ) : look.error ? (
    <ActError error={look.error} />
  ) : (
    <Waiting />
  );
  return (
    <Door title={look.data?.project ? `Welcome to ${look.data.project}` : 'Welcome to Mainstay'}>
      {look.data?.kind === 'invitation' ? <WithSso invitation={token}>{accept}</WithSso> : accept}
    </Door>
  );
}

/** The page for a link that is used, expired or incomplete. */
function InvalidLink({ children }: { children: ReactNode }) {
  return (
    <Door title="This link does not work">
      <Stack gap="md">
        <Sentence tone="warn">{children}</Sentence>
        <Anchor renderRoot={(props) => <Link to="/sign-in" {...props} />}>Sign in</Anchor>
      </Stack>
    </Door>
  );
}

function introduction(link: LinkShown): string {
  if (link.kind === 'invitation')
    return `You are invited to the project ${link.project} as ${link.role ?? 'viewer'}.`;
  if (link.kind === 'password') return `Choose a new password for ${link.email}.`;
  return `You are setting up the administrator of ${link.host}. This link works once.`;
}

/** The form that accepts a link. `link.known` means that the user already has an account, and so enters its current password. */
function Accept({ token, link }: { token: string; link: LinkShown }) {
  const accept = useAcceptLink();
  const wait = useWait(accept.error);
  const navigate = useNavigate();
  const isFirstAdministrator = link.kind === 'first';
  const needsName = !link.known && link.kind !== 'password';
  const [draft, setDraft] = useDraft('account', { name: '', email: '', password: '' }, [
    'password',
  ]);
  type Field = keyof typeof draft;
  // A field shows its fault once it was left, or the form was sent.
  const [checked, setChecked] = useState<readonly Field[]>([]);
  const faults = {
    name: needsName && draft.name.trim() === '' && 'Enter your name.',
    email:
      isFirstAdministrator &&
      !/^\S+@\S+$/.test(draft.email) &&
      'Enter an e-mail address, such as ann@example.org.',
    password: !link.known && draft.password.length < 12 && 'Use 12 characters or more.',
  };
  const field = (name: Field) => ({
    value: draft[name],
    error: (checked.includes(name) && faults[name]) || errorAt(accept.error, name),
    onChange: (event: { currentTarget: { value: string } }) =>
      setDraft({ ...draft, [name]: event.currentTarget.value }),
    onBlur: () => setChecked([...checked, name]),
  });
  const send = (event: FormEvent) => {
    event.preventDefault();
    setChecked(['name', 'email', 'password']);
    if (Object.values(faults).some(Boolean)) return;
    accept.mutate(
      {
        token,
        password: draft.password,
        ...(needsName ? { name: draft.name.trim() } : {}),
        ...(isFirstAdministrator ? { email: draft.email.trim() } : {}),
      },
      { onSuccess: (me) => me.session && void navigate({ to: '/' }) },
    );
  };
  if (accept.data && !accept.data.session) {
    return (
      <Stack gap="md">
        <Sentence tone="good">
          {link.kind === 'password' ? 'Your password is set.' : 'Your account is ready.'} Signing in
          also needs a second factor.
        </Sentence>
        <Anchor renderRoot={(props) => <Link to="/sign-in" {...props} />}>Sign in</Anchor>
      </Stack>
    );
  }
  const button = isFirstAdministrator
    ? 'Create administrator'
    : link.kind === 'invitation'
      ? 'Join'
      : 'Set password';

  const formError = isProblem(accept.error, 429)
    ? new Error(`Too many attempts. Try again in ${wait} s.`)
    : accept.error;
  return (
    <form onSubmit={send} noValidate>
      <Stack gap="md">
        <Text>{introduction(link)}</Text>
        {needsName ? <TextInput label="Name" autoComplete="name" {...field('name')} /> : null}
        {isFirstAdministrator ? (
          <TextInput label="E-mail" type="email" autoComplete="username" {...field('email')} />
        ) : null}
        {link.known && !isFirstAdministrator ? (
          <Text c="dimmed">
            You already have an account as {link.email}. Enter your current password.
          </Text>
        ) : null}
        <PasswordInput
          label="Password"
          description={link.known ? undefined : '12 characters or more'}
          autoComplete={link.known ? 'current-password' : 'new-password'}
          visibilityToggleButtonProps={{ 'aria-label': 'Show password', tabIndex: 0 }}
          {...field('password')}
        />
        <ActError error={formError} />
        <Button type="submit" loading={accept.isPending} fullWidth>
          {button}
        </Button>
      </Stack>
    </form>
  );
}
