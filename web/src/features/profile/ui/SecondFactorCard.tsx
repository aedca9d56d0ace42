import { useState } from 'react';
import { Card, Group, PasswordInput, Stack, Text } from '@mantine/core';
import { useQuery } from '@tanstack/react-query';
import type { SecondFactor, SecondFactorSetup } from '~/api/schema';
import { CodeInput, SetupDetails } from '~/features/auth';
import { count } from '~/shared/lib/bytes';
import { ConfirmDialog } from '~/shared/ui/ConfirmDialog';
import { errorAt } from '~/shared/ui/FieldError';
import { Loaded } from '~/shared/ui/Loaded';
import { ActButton } from '~/shared/ui/RoleGate';
import { Sentence } from '~/shared/ui/Sentence';
import {
  secondFactorQuery,
  useConfirmSecondFactor,
  useDisableSecondFactor,
  useSetUpSecondFactor,
} from '../queries';
import classes from './Profile.module.css';

const FEW_RECOVERY_CODES = 3;

/** The card in which users set up, replace or disable their second factor: an authenticator app with recovery codes. */
export function SecondFactorCard() {
  const query = useQuery(secondFactorQuery);
  return (
    <Card withBorder padding="md" radius="md" component="section" aria-label="Second factor">
      <h2 className={classes.title}>Second factor</h2>
      <Loaded query={query} things="your second factor">
        {(factor) =>
          factor.has_password ? (
            <Manage factor={factor} />
          ) : (
            <Sentence tone="idle">
              You have no password here, so Mainstay asks for no second factor.
            </Sentence>
          )
        }
      </Loaded>
    </Card>
  );
}

function Manage({ factor }: { factor: SecondFactor }) {
  const [dialog, setDialog] = useState<'set-up' | 'disable'>();
  const close = () => setDialog(undefined);
  const few = factor.recovery_codes_left < FEW_RECOVERY_CODES;
  return (
    <Stack gap="md">
      {factor.enabled ? (
        <Sentence tone={few ? 'warn' : 'good'}>
          Your password needs a code of your authenticator app. You have{' '}
          {count(factor.recovery_codes_left, 'recovery code')} left.
          {few ? ' Replace the second factor to get new ones.' : ''}
        </Sentence>
      ) : (
        <Sentence tone="idle">
          {factor.required
            ? 'You must set up a second factor to sign in with your password.'
            : 'Your password alone signs you in.'}
        </Sentence>
      )}
      <Group gap="sm">
        <ActButton variant="default" onClick={() => setDialog('set-up')}>
          {factor.enabled ? 'Replace…' : 'Set up…'}
        </ActButton>
        {factor.enabled ? (
          <ActButton
            variant="default"
            blocked={factor.required && 'An administrator requires a second factor.'}
            onClick={() => setDialog('disable')}
          >
            Disable…
          </ActButton>
        ) : null}
      </Group>
      {dialog === 'set-up' ? <SetUpDialog replaces={factor.enabled} onClose={close} /> : null}
      {dialog === 'disable' ? <DisableDialog onClose={close} /> : null}
    </Stack>
  );
}

/** What proves the user's identity before a change: the password and, if there is a second factor, its current code. */
interface Proof {
  password: string;
  code: string;
}

function ProofFields({
  proof,
  onChange,
  withCode,
  error,
}: {
  proof: Proof;
  onChange: (proof: Proof) => void;
  withCode: boolean;
  error: unknown;
}) {
  return (
    <>
      <PasswordInput
        label="Password"
        value={proof.password}
        onChange={(e) => onChange({ ...proof, password: e.currentTarget.value })}
        error={errorAt(error, 'password')}
        autoComplete="current-password"
        visibilityToggleButtonProps={{ 'aria-label': 'Show password', tabIndex: 0 }}
      />
      {withCode ? (
        <CodeInput
          value={proof.code}
          onChange={(code) => onChange({ ...proof, code })}
          error={errorAt(error, 'code')}
        />
      ) : null}
    </>
  );
}

function SetUpDialog({ replaces, onClose }: { replaces: boolean; onClose: () => void }) {
  const [proof, setProof] = useState<Proof>({ password: '', code: '' });
  const act = useSetUpSecondFactor();
  if (act.data) return <FirstCodeDialog setup={act.data} onClose={onClose} />;
  return (
    <ConfirmDialog
      opened
      onClose={onClose}
      title={replaces ? 'Replace the second factor' : 'Set up a second factor'}
      action="Continue"
      busy={act.isPending}
      error={act.error}
      onConfirm={() => act.mutate(proof)}
    >
      {replaces ? (
        <Text>Your current app and recovery codes work until you confirm the new ones.</Text>
      ) : null}
      <ProofFields proof={proof} onChange={setProof} withCode={replaces} error={act.error} />
    </ConfirmDialog>
  );
}

/** Shows the new secret, and enables it once the user has entered a code from the app. */
function FirstCodeDialog({ setup, onClose }: { setup: SecondFactorSetup; onClose: () => void }) {
  const [code, setCode] = useState('');
  const act = useConfirmSecondFactor();
  return (
    <ConfirmDialog
      opened
      onClose={onClose}
      title="Add Mainstay to your app"
      action="Enable second factor"
      busy={act.isPending}
      error={act.error}
      onConfirm={() => act.mutate(code, { onSuccess: onClose })}
    >
      <SetupDetails setup={setup} />
      <CodeInput value={code} onChange={setCode} first error={errorAt(act.error, 'code')} />
      <Sentence tone="warn">Your other sessions will end.</Sentence>
    </ConfirmDialog>
  );
}

function DisableDialog({ onClose }: { onClose: () => void }) {
  const [proof, setProof] = useState<Proof>({ password: '', code: '' });
  const act = useDisableSecondFactor();
  return (
    <ConfirmDialog
      opened
      onClose={onClose}
      title="Disable the second factor"
      action="Disable second factor"
      danger
      busy={act.isPending}
      error={act.error}
      onConfirm={() => act.mutate(proof, { onSuccess: onClose })}
    >
      <Text>Your password alone will sign you in. Your recovery codes stop working.</Text>
      <ProofFields proof={proof} onChange={setProof} withCode error={act.error} />
    </ConfirmDialog>
  );
}
