import { Card, Stack, Text } from '@mantine/core';
import { CopyField } from '~/shared/ui/CopyField';
import classes from './Recovery.module.css';

/** The whole recovery. It is on the printed page too, since the dashboard is lost with the machine. */
export function LostMachineCard() {
  return (
    <Card
      withBorder
      padding="md"
      radius="md"
      component="section"
      aria-label="If this machine is lost"
    >
      <h2 className={classes.title}>If this machine is lost</h2>
      <Stack gap="sm">
        <Text>
          Install Mainstay on a new machine, and recover Mainstay and all clusters. KIT is the
          recovery kit that an administrator has saved, and DIR is the new data directory.
        </Text>
        <CopyField
          value="mainstay recover --key KIT --all --data-dir DIR"
          what="the command that recovers everything"
          command
          multiline
          wraps
        />
        <Text>Then start Mainstay.</Text>
        <CopyField
          value="mainstay up --data-dir DIR"
          what="the command that starts Mainstay"
          command
          multiline
          wraps
        />
        <Text size="sm" c="dimmed">
          Save the kit again after you add an off-site storage or change its credentials.
        </Text>
      </Stack>
    </Card>
  );
}
