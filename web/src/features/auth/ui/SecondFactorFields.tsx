import type { ReactNode } from 'react';
import { Stack, Text, TextInput } from '@mantine/core';
import type { SecondFactorSetup } from '~/api/schema';
import { CopyField } from '~/shared/ui/CopyField';

/** What an authenticator app needs, and the recovery codes. The server shows them only once. */
export function SetupDetails({ setup }: { setup: SecondFactorSetup }) {
  return (
    <Stack gap="sm">
      <Text>Scan the QR code with an authenticator app, or enter the secret there.</Text>
      <img
        src={`data:image/svg+xml,${encodeURIComponent(setup.qr_svg)}`}
        alt="QR code of the secret"
        width={180}
        height={180}
        style={{ alignSelf: 'center' }}
      />
      <CopyField value={setup.secret} what="the secret" />
      <Text>
        Keep these recovery codes in a safe place. Each signs you in once without the app. They are
        not shown again.
      </Text>
      <CopyField value={setup.recovery_codes.join('\n')} what="the recovery codes" multiline />
    </Stack>
  );
}

interface Props {
  value: string;
  onChange: (value: string) => void;
  /** The code confirms a new app, so a recovery code does not count. */
  first?: boolean;
  error?: ReactNode;
  autoFocus?: boolean;
}

export function CodeInput({ value, onChange, first, error, autoFocus }: Props) {
  return (
    <TextInput
      label="Code"
      description={
        first
          ? 'The six digits that the app shows now'
          : 'The six digits of your authenticator app, or a recovery code'
      }
      name="code"
      autoComplete="one-time-code"
      autoCapitalize="off"
      spellCheck={false}
      inputMode={first ? 'numeric' : undefined}
      value={value}
      onChange={(e) => onChange(e.currentTarget.value)}
      error={error}
      required
      withAsterisk={false}
      autoFocus={autoFocus}
    />
  );
}
