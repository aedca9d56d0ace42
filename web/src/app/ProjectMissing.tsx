import { Button, Stack, Text, Title } from '@mantine/core';
import { Link } from '@tanstack/react-router';
import { useTitle } from '~/shared/lib/title';

/** The page for a project that does not exist, or of which the user is no member. `home` is a project that the user can open. */
export function ProjectMissing({ project, home }: { project: string; home?: string }) {
  const title = home ? 'Project not found' : 'You are not in any project';
  useTitle(title);
  return (
    <Stack p="lg" align="flex-start">
      <Title>{title}</Title>
      {home ? (
        <>
          <Text>
            There is no project {project}, or you are not a member of it. An owner of the project
            can invite you.
          </Text>
          <Button
            renderRoot={(props) => (
              <Link to="/p/$project/clusters" params={{ project: home }} {...props} />
            )}
          >
            Go to {home}
          </Button>
        </>
      ) : (
        <Text>Ask an owner of a project or an administrator to invite you.</Text>
      )}
    </Stack>
  );
}
