import { useEffect, useState } from 'react';
import { Anchor, Button, PasswordInput, Stack, Text, TextInput } from '@mantine/core';
import { useForm } from '@mantine/form';
import { Link, useNavigate } from '@tanstack/react-router';
import type { LinkShown } from '~/api/schema';
import { isProblem } from '~/api/problem';
import { useAcceptLink, useLinkLook, useWait } from '~/features/auth';
import { WithSso } from '~/features/sso';
import { useTitle } from '~/shared/lib/title';
import { ActError } from '~/shared/ui/ErrorCard';
import { Sentence } from '~/shared/ui/Sentence';
import { Waiting } from '~/shared/ui/Skeletons';
import { Door } from './Door';

/** Reads the token from the URL's fragment, which no server sees, and removes it from the URL. */
function takeToken(): string | undefined {
  const token = new URLSearchParams(location.hash.slice(1)).get('token') ?? undefined;
  if (token) history.replaceState(history.state, '', location.pathname);
  return token;
}

/** Keeps the token for a second mount of the page, when it is no longer in the URL. */
let rememberedToken: string | undefined;

/** The page behind a one-time link, which sets up the first administrator, accepts an invitation or sets a new password. */
export function Welcome() {
  useTitle('Welcome');
  const [token] = useState(() => {
    rememberedToken = takeToken() ?? rememberedToken;
    return rememberedToken;
  });
  const look = useLinkLook();
  const { mutate } = look;
  useEffect(() => {
    if (token) mutate(token);
  }, [token, mutate]);
  if (!token || isProblem(look.error, 404) || isProblem(look.error, 401)) return <InvalidLink />;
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
function InvalidLink() {
  return (
    <Door title="This link does not work">
      <Stack gap="md">
        <Sentence tone="warn">
          This link was already used or has expired. Ask the person who sent it for a new link. If
          you are setting up Mainstay, run <code>mainstay up</code> on the server.
        </Sentence>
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
  const form = useForm({
    initialValues: { name: '', email: '', password: '' },
    validateInputOnBlur: true,
    validate: {
      name: (v) => (needsName && v.trim() === '' ? 'Enter your name.' : null),
      email: (v) =>
        isFirstAdministrator && !/^\S+@\S+$/.test(v)
          ? 'Enter an e-mail address, such as ann@example.org.'
          : null,
      password: (v) => (!link.known && v.length < 12 ? 'Use 12 characters or more.' : null),
    },
  });
  const send = form.onSubmit((v) => {
    accept.mutate(
      {
        token,
        password: v.password,
        ...(needsName ? { name: v.name.trim() } : {}),
        ...(isFirstAdministrator ? { email: v.email.trim() } : {}),
      },
      {
        onSuccess: (me) => me.session && void navigate({ to: '/' }),
        onError: (e) =>
          isProblem(e, 422) && e.field && e.field in v && form.setFieldError(e.field, e.detail),
      },
    );
  });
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
  // An error that names a field is shown at that field instead.
  const formError = isProblem(accept.error, 429)
    ? new Error(`Too many attempts. Try again in ${wait} s.`)
    : isProblem(accept.error, 422) && accept.error.field
      ? undefined
      : accept.error;
  return (
    <form onSubmit={send} noValidate>
      <Stack gap="md">
        <Text>{introduction(link)}</Text>
        {needsName ? (
          <TextInput label="Name" autoComplete="name" {...form.getInputProps('name')} />
        ) : null}
        {isFirstAdministrator ? (
          <TextInput
            label="E-mail"
            type="email"
            autoComplete="username"
            {...form.getInputProps('email')}
          />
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
          {...form.getInputProps('password')}
        />
        <ActError error={formError} />
        <Button type="submit" loading={accept.isPending} fullWidth>
          {button}
        </Button>
      </Stack>
    </form>
  );
}
